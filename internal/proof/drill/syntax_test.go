//go:build unix

package drill

import (
	"os"
	"os/exec"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// TestRunbookIsValidShell parses every shell block of the guides without running it,
// so it also covers those that no drill runs.
func TestRunbookIsValidShell(t *testing.T) {
	testkit.Long(t)
	var blocks [][]string
	for _, file := range append([]string{"kubernetes.md"}, runbookPages...) {
		guide, err := os.ReadFile(root + "/docs/guides/" + file)
		testkit.Must(t, err)
		blocks = append(blocks, shellBlock.FindAllStringSubmatch(string(guide), -1)...)
	}
	if len(blocks) == 0 {
		t.Fatal("the guide has no shell blocks")
	}
	for _, b := range blocks {
		if out, err := exec.CommandContext(t.Context(), "/bin/sh", "-n", "-c", b[1]).CombinedOutput(); err != nil {
			t.Errorf("%v: %s\n%s", err, out, b[1])
		}
	}
}

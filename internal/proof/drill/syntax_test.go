//go:build unix

package drill

import (
	"os"
	"os/exec"
	"regexp"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// TestRunbookIsValidShell parses every shell block of the guide without running it, so it also covers those that no drill runs.
func TestRunbookIsValidShell(t *testing.T) {
	testkit.Long(t)
	guide, err := os.ReadFile(root + "/docs/guides/operating.md")
	if err != nil {
		t.Fatal(err)
	}
	blocks := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(string(guide), -1)
	if len(blocks) == 0 {
		t.Fatal("the guide has no shell blocks")
	}
	for _, b := range blocks {
		if out, err := exec.CommandContext(t.Context(), "/bin/sh", "-n", "-c", b[1]).CombinedOutput(); err != nil {
			t.Errorf("%v: %s\n%s", err, out, b[1])
		}
	}
}

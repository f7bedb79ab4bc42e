package artifact

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// TestADeadStageLosesItsNameFirst: a stage is renamed before it is removed piece by piece, so no new stage finds its folder half
// removed. The kernel reports the last name of an open folder.
func TestADeadStageLosesItsNameFirst(t *testing.T) {
	parent := t.TempDir()
	dir := filepath.Join(parent, stagePrefix+"of-a-dead-process")
	testkit.Must(t, os.MkdirAll(filepath.Join(dir, stageNew), 0o700))
	testkit.Must(t, os.WriteFile(filepath.Join(dir, stageNew, "rows"), nil, 0o600))
	held, err := os.Open(dir)
	testkit.Must(t, err)
	defer held.Close()
	testkit.Must(t, CleanStages(parent))
	left, err := os.ReadDir(parent)
	testkit.Must(t, err)
	if len(left) != 0 {
		t.Errorf("left are %v", left)
	}
	last, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", held.Fd()))
	testkit.Must(t, err)
	if !strings.HasSuffix(strings.TrimSuffix(last, " (deleted)"), stageDead) {
		t.Errorf("it was removed as %s", last)
	}
}

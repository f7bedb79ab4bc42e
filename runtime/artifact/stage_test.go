package artifact

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// TestCleaningFollowsNoLinks: in a shared folder, a stage may be replaced by a link. Nothing is created or removed at its target.
func TestCleaningFollowsNoLinks(t *testing.T) {
	parent, elsewhere := t.TempDir(), t.TempDir()
	kept := filepath.Join(elsewhere, "kept")
	testkit.Must(t, os.WriteFile(kept, nil, 0o600))
	for name, to := range map[string]string{"made": filepath.Join(elsewhere, "made"), "there": kept} {
		dir := filepath.Join(parent, stagePrefix+name)
		testkit.Must(t, os.Mkdir(dir, 0o700))
		testkit.Must(t, os.Symlink(to, filepath.Join(dir, stageLock)))
	}
	testkit.Must(t, os.Symlink(elsewhere, filepath.Join(parent, stagePrefix+"folder")))
	testkit.Must(t, os.Symlink(elsewhere, filepath.Join(parent, stagePrefix+"dead"+stageDead)))
	if err := CleanStages(parent); err == nil {
		t.Error("no error for links that lead out of the folder")
	}
	if _, err := takeLock(filepath.Join(parent, stagePrefix+"folder"), false); err == nil { // it was a folder when it was listed
		t.Error("locked through a link")
	}
	s, err := NewScratch(parent)
	testkit.Must(t, err)
	testkit.Must(t, s.Remove())
	left, err := os.ReadDir(elsewhere)
	testkit.Must(t, err)
	if len(left) != 1 || left[0].Name() != "kept" {
		t.Errorf("elsewhere are %v now", left)
	}
}

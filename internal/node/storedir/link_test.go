package storedir

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func TestARelativeDirStaysWhereItIsIfALinkMoves(t *testing.T) {
	release := testkit.Value(filepath.EvalSymlinks(t.TempDir()))
	link := filepath.Join(t.TempDir(), "current")
	testkit.Must(t, os.Symlink(release, link))
	t.Chdir(link)

	for _, path := range []string{"data", filepath.Join("var", "data")} {
		if got, want := NewDir(nil, path).path, filepath.Join(release, path); got != want {
			t.Errorf("%s is at %s, want %s", path, got, want)
		}
	}
	throughLink := filepath.Join(link, "data")
	if got := NewDir(nil, throughLink).path; got != throughLink {
		t.Errorf("an absolute path is at %s, want %s", got, throughLink)
	}
}

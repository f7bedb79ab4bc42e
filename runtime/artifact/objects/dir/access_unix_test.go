//go:build unix

package dir_test

import (
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/artifact/objects/dir"
)

func TestAFolderThatAnybodyCanEnterHidesItsObjects(t *testing.T) {
	for mode, forbidden := range map[fs.FileMode]fs.FileMode{
		0o755:                 0o077,
		0o775:                 0o007,
		0o777:                 0o007,
		0o755 | fs.ModeSetgid: 0o007,
	} {
		place := t.TempDir()
		testkit.Must(t, os.Chmod(place, mode))
		s := testkit.Value(dir.Open(place, dir.Options{}))
		testkit.Must(t, s.Put(t.Context(), "a/b", strings.NewReader("secret")))
		testkit.Must(t, s.Close())

		for _, name := range []string{"/a", "/a/b"} {
			if got := testkit.Value(os.Stat(place + name)).Mode(); got&forbidden != 0 {
				t.Errorf("in a folder of mode %v, %s has mode %v, want none of %v", mode, name, got, forbidden)
			}
		}
	}
}

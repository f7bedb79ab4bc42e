package artifact

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// TestFileIsReplacedWhileOpened: a file that replaces another between the check and the open must be refused. The test repeats
// until it hits that window.
func TestFileIsReplacedWhileOpened(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"one", "two"} {
		testkit.Must(t, os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600))
	}
	testkit.Must(t, os.Link(filepath.Join(dir, "one"), filepath.Join(dir, "file")))
	root, err := os.OpenRoot(dir)
	testkit.Must(t, err)
	defer root.Close()
	ctx, stopped, over := testkit.Context(t), make(chan error), make(chan struct{})
	go func() {
		var err error
		for i := 1; err == nil; i++ { // a rename over a link to itself does nothing
			select {
			case <-over:
				stopped <- nil
				return
			default:
			}
			err = errors.Join(os.Link(filepath.Join(dir, []string{"one", "two"}[i%2]), filepath.Join(dir, "next")),
				os.Rename(filepath.Join(dir, "next"), filepath.Join(dir, "file")))
		}
		<-over
		stopped <- err
	}()
	met := false
	for !met && ctx.Err() == nil {
		f, _, err := openRegular(root, "file")
		if err == nil {
			_, err = io.ReadAll(f)
			testkit.Must(t, errors.Join(err, f.Close()))
			continue
		}
		if met = errors.Is(err, ErrInvalid) && strings.Contains(err.Error(), "replaced"); !met {
			t.Error(err)
			break
		}
	}
	close(over)
	testkit.Must(t, <-stopped)
	if !met {
		t.Error("a file that was replaced while it was opened is taken")
	}
}

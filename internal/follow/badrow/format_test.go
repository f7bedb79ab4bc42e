package badrow

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func TestFormatOfTheStartingFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "starting")
	testkit.Must(t, os.WriteFile(path, []byte("died 1, in start 9, closed 2\nfollowed\ncare suspected\n"), 0o600))

	r := BeginStart(dir)
	r.Started()
	if want := (StartHistory{Died: 1, Closed: 2, Followed: true, CareSuspected: true}); r.Before != want {
		t.Errorf("read %+v, want %+v", r.Before, want)
	}

	r.End(StartHistory{Died: 3, Closed: 4})
	testkit.Released(t, "the file starting", testkit.Value(os.ReadFile(path)), "died 3, in start 0, closed 4\n")
	testkit.Released(t, "the file starting", followedLine+suspectedLine, "followed\ncare suspected\n")
}

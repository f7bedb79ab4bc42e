package safety

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// A pipe in place of the temporary file takes the note, but can't be synced.
func TestANoteIsSyncedBeforeItReplacesAnother(t *testing.T) {
	dir := t.TempDir()
	testkit.Must(t, writeNote(dir, Note{Recovery: "first"}))

	temporary := filepath.Join(dir, noteFile+".tmp")
	testkit.Must(t, syscall.Mkfifo(temporary, 0o600))
	reader := testkit.Value(os.OpenFile(temporary, os.O_RDWR, 0))
	defer func() { testkit.Must(t, reader.Close()) }()

	if err := writeNote(dir, Note{Recovery: "second"}); !errors.Is(err, syscall.EINVAL) {
		t.Fatalf("got the error %v, want that of the sync", err)
	}
	if got := readNote(dir).Recovery; got != "first" {
		t.Errorf("got the note of the recovery %q, want the first", got)
	}
}

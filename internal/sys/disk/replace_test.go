package disk

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestReplaceLeavesNoTemporaryFile(t *testing.T) {
	for _, sync := range []Sync{SyncNothing, SyncContent, SyncAll} {
		dir := t.TempDir()
		file, folder := filepath.Join(dir, "file"), filepath.Join(dir, "folder")
		if err := errors.Join(os.WriteFile(file, []byte("the old text"), 0o600), os.Mkdir(folder, 0o700)); err != nil {
			t.Fatal(err)
		}
		for path, wantError := range map[string]bool{file: false, folder: true} {
			temp, err := os.CreateTemp(dir, "")
			if err != nil {
				t.Fatal(err)
			}
			if err := Replace(path, temp, []byte("new"), sync); (err != nil) != wantError {
				t.Errorf("sync %d, %s: got %v, want an error: %v", sync, path, err, wantError)
			}
		}
		if got, err := os.ReadFile(file); string(got) != "new" {
			t.Errorf("sync %d: got %q, %v, want the new text", sync, got, err)
		}
		if got, err := os.ReadDir(dir); len(got) != 2 {
			t.Errorf("sync %d: got %v, %v, want only the file and the folder", sync, got, err)
		}
	}
}

package rig

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/runtime"
)

var DayOfJournal = runtime.JournalOptions{MaxAge: 24 * time.Hour, MaxBytes: 8 << 20}

// FilesUnder returns the contents of all files below dir whose names have the suffix.
func FilesUnder(t *testing.T, dir, suffix string) (all []byte) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() && strings.HasSuffix(path, suffix) {
			var data []byte
			data, err = os.ReadFile(path)
			all = append(all, data...)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func WantText(t *testing.T, what string, got any, want string) {
	t.Helper()
	if fmt.Sprint(got) != want {
		t.Fatalf("%s: %v, want %s", what, got, want)
	}
}

func ToRevision(rev runtime.Seq) runtime.RevertOptions { return runtime.RevertOptions{ToRevision: rev} }

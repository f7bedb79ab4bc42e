//go:build unix

package rowtext

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestFilesOfOneSizeAndTimeAreNotComparedWithEachOther(t *testing.T) {
	ts, unpacked := newTables(t), time.Unix(1, 0)
	for _, files := range []int{30, 300} {
		dir := t.TempDir()
		var err error
		for i := range files {
			name := filepath.Join(dir, fmt.Sprint(i, ".yaml"))
			err = errors.Join(err, os.WriteFile(name, []byte("T: {id: a}"), 0o600))
			err = errors.Join(err, os.Chtimes(name, unpacked, unpacked))
		}
		if err := errors.Join(err, os.Symlink("0.yaml", filepath.Join(dir, "link.yaml"))); err != nil {
			t.Fatal(err)
		}

		rows := 0
		r := ts.reader(func(Row) error { rows++; return nil })
		r.FS = os.DirFS(dir)
		r.ReadPath(".")

		comparisons := 0 // each file was compared with the earlier ones of its stamp
		for _, alike := range r.ofFS.onDisk {
			comparisons += len(alike) * (len(alike) - 1) / 2
		}
		if rows != files || comparisons > files || r.Err() != nil {
			t.Errorf("got %d rows after %d comparisons (%v), want %d after at most as many",
				rows, comparisons, r.Err(), files)
		}
	}
}

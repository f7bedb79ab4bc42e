package rowfile

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/internal/testkit"
)

// The holes of a sparse file are pages that can be read but are not in memory, on any file system.
func TestOnlyPagesInMemoryAreReadFromTheMapping(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, far = 16 << 20, 8 << 20
		f, err := os.Create(filepath.Join(t.TempDir(), "file"))
		testkit.Must(t, err)
		defer f.Close()
		testkit.Must(t, f.Truncate(size))
		for _, off := range []int64{0, far} {
			_, err := f.WriteAt([]byte("ab"), off)
			testkit.Must(t, err)
		}
		m := newMapping(f.Fd(), size, false, func(err error) { t.Error(err) })
		defer m.close()
		check := func(what string, off int64, want bool) {
			t.Helper()
			got := make([]byte, 2)
			if ok := m.read(got, off, m.now()); ok != want || ok && string(got) != "ab" {
				t.Errorf("%s: got %q, %t", what, got, ok)
			}
		}
		check("a page in memory", far, true)
		check("a hole", far/2, false)
		check("partly a hole", far-1, false)

		// A reader leaves a page on disk to the store, while the file's writer waits for it.
		rows, now := &file{File: testkit.Value(vfs.Default.Open(f.Name())), mapped: m}, m.now()
		defer rows.Close()
		for _, read := range []struct {
			off  int64
			wait bool
			want error
		}{{far, false, nil}, {size - 2, false, errCold}, {size - 2, true, nil}} {
			if err := rows.read(make([]byte, 2), read.off, &now, read.wait); err != read.want {
				t.Errorf("a read at %d with wait %t: %v, want %v", read.off, read.wait, err, read.want)
			}
		}

		testkit.Must(t, f.Truncate(far))
		check("a truncated page", far, false)
		testkit.Must(t, f.Truncate(size))
		time.Sleep(checkEvery)
		check("an evicted page", far, false)
		check("another page just after an eviction", 0, false)
		time.Sleep(evictionPause)
		check("that page later", 0, true)
	})
}

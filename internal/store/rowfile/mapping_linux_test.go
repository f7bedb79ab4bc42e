package rowfile

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

// The holes of a sparse file are pages that can be read but are not in memory, on any file system.
func TestOnlyPagesInMemoryAreReadFromTheMapping(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, far = 16 << 20, 8 << 20
		must := func(err error) {
			if err != nil {
				t.Fatal(err)
			}
		}
		f, err := os.Create(filepath.Join(t.TempDir(), "file"))
		must(err)
		defer f.Close()
		must(f.Truncate(size))
		for _, off := range []int64{0, far} {
			_, err := f.WriteAt([]byte("ab"), off)
			must(err)
		}
		m := newMapping(f.Fd(), size, false)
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

		must(f.Truncate(far))
		check("a truncated page", far, false)
		must(f.Truncate(size))
		time.Sleep(checkEvery)
		check("an evicted page", far, false)
		check("another page just after an eviction", 0, false)
		time.Sleep(evictionPause)
		check("that page later", 0, true)
	})
}

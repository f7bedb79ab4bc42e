package journal

import (
	"bytes"
	"errors"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// smallDisk is a folder that can be full. An append then writes half of its data.
type smallDisk struct {
	*faulty
	full bool
}

func (d *smallDisk) append(n uint64, data []byte) error {
	if d.full {
		return errors.Join(d.folder.append(n, data[:len(data)/2]), syscall.ENOSPC)
	}
	return d.folder.append(n, data)
}

func (d *smallDisk) replace(n uint64, data []byte) error {
	if d.full {
		return syscall.ENOSPC
	}
	return d.folder.replace(n, data)
}

// wantKeys checks the keys of the unbroken run of entries that ends at the writer's last commit.
func wantKeys(t *testing.T, w *Writer, want ...string) {
	t.Helper()
	var h History
	_, err := h.scan(t.Context(), w.files, w.now.JournalPosition, &Query{})
	testkit.Must(t, err)
	var got []string
	for _, c := range h.Changes {
		got = append(got, c.Key)
	}
	if !slices.Equal(got, want) {
		t.Errorf("the journal has the keys %v, want %v", got, want)
	}
}

func refusedCommit(w *Writer, old []byte) {
	w.Begin(kv.Cursor{}, 0, Live)
	w.Add(&Entry{Key: "refused", Op: kv.OpPut, At: protocol.Moment{Revision: w.next.Commit}, Old: Value{Exists: true, Bytes: old}})
	w.Write(nil)
	w.End(store.ErrDiskFull)
}

func TestAFullDiskKeepsTheJournal(t *testing.T) {
	for name, size := range map[string]int{"within a segment": 10, "at the end of a segment": 5000} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				old, files := bytes.Repeat([]byte("x"), size), &smallDisk{faulty: newFiles(t)}
				w := openWriter(t, files)
				commit(w, kv.OpPut, "before", old)
				refusedCommit(w, old) // the store keeps a reserve, so it refuses first

				files.full = true
				refusedCommit(w, old)
				time.Sleep(10 * time.Minute) // a new segment is due
				w.Tidy()
				wantKeys(t, w, "before")

				commit(w, kv.OpPut, "during", old) // the store may have room in its own files
				refusedCommit(w, old)
				files.full = false
				w.Tidy()
				wantKeys(t, w, "before", "during")

				files.full = true
				commit(w, kv.OpPut, "again", old)
				files.full = false
				commit(w, kv.OpPut, "after", old)
				wantKeys(t, w, "before", "during", "again", "after")
			})
		})
	}
}

func TestAFullDiskOnlyDelaysAnErasure(t *testing.T) {
	for _, fullAtThePurge := range []bool{false, true} {
		files := &smallDisk{faulty: newFiles(t)}
		w := openWriter(t, files)
		commit(w, kv.OpPut, "a", []byte("secret"))
		commit(w, kv.OpPut, "b", []byte("kept"))
		files.full = fullAtThePurge
		commit(w, kv.OpPurge, "a", nil)
		files.full = true
		w.Tidy()
		files.full = false
		w.Tidy()
		if files.contains(t, "secret") {
			t.Errorf("full at the purge: %t; the purged value is still in the files", fullAtThePurge)
		}
		wantKeys(t, w, "b", "a")
	}
}

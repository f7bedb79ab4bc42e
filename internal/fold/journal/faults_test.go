package journal

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// faulty is a folder that fails while err is set, and calls onRead before each read.
type faulty struct {
	*folder
	err    error
	onRead func(n uint64)
}

func (f *faulty) list() ([]uint64, error) {
	if f.err != nil {
		return nil, f.err
	}
	return f.folder.list()
}

func (f *faulty) append(n uint64, data []byte) error {
	if f.err != nil {
		return f.err
	}
	return f.folder.append(n, data)
}

func (f *faulty) read(n uint64) ([]byte, error) {
	if f.onRead != nil {
		f.onRead(n)
	}
	return f.folder.read(n)
}

func newFiles(t *testing.T) *faulty {
	return &faulty{folder: &folder{dir: filepath.Join(t.TempDir(), "journal")}}
}

// openWriter opens the journal of an empty store. A segment takes 4 KiB.
func openWriter(t *testing.T, files Files) *Writer {
	s, err := logstore.Open(filepath.Join(t.TempDir(), "fold.log"), logstore.Options{Durability: logstore.None})
	testkit.Must(t, err)
	t.Cleanup(func() { testkit.Must(t, s.Close()) })
	w, err := Open(files, s, Config{MaxAge: time.Hour, MaxBytes: 64 << 10, Log: slog.New(slog.DiscardHandler)})
	testkit.Must(t, err)
	t.Cleanup(w.Close)
	return w
}

func commit(w *Writer, op kv.Op, key string, old []byte) {
	w.Begin(kv.Cursor{}, 0, Live)
	w.Add(&Entry{Key: key, Op: op, At: protocol.Moment{Revision: w.next.Commit}, Old: Value{Exists: true, Bytes: old}})
	w.Write([]store.Op{})
	w.End(nil)
}

// contains reports whether a file has the text. It checks that all files are private.
func (f *faulty) contains(t *testing.T, text string) (found bool) {
	paths, err := filepath.Glob(filepath.Join(f.dir, "*"))
	testkit.Must(t, err)
	for _, path := range paths {
		info, err := os.Stat(path)
		testkit.Must(t, err)
		if runtime.GOOS != "windows" && info.Mode().Perm() != 0o600 {
			t.Errorf("%s has mode %v", path, info.Mode())
		}
		data, err := os.ReadFile(path)
		testkit.Must(t, err)
		found = found || bytes.Contains(data, []byte(text))
	}
	return found
}

func TestPurgeDuringAFaultIsErasedWithoutAnotherCommit(t *testing.T) {
	files := newFiles(t)
	w := openWriter(t, files)
	commit(w, kv.OpPut, "a", []byte("secret"))
	files.err = syscall.EMFILE
	commit(w, kv.OpPurge, "a", nil)
	w.Tidy()
	if !files.contains(t, "secret") {
		t.Fatal("the fault had no effect")
	}
	files.err = nil
	w.Tidy()
	if files.contains(t, "secret") {
		t.Error("the purged value is still in the files")
	}
	commit(w, kv.OpPut, "b", []byte("kept"))
	if !files.contains(t, "kept") {
		t.Error("the first change after the fault is missing")
	}
}

func TestHugeFileIsNotRead(t *testing.T) {
	files := newFiles(t)
	testkit.Must(t, files.replace(1, nil))
	testkit.Must(t, os.Truncate(files.path(1), 300<<20))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	w := openWriter(t, files)
	runtime.ReadMemStats(&after)
	if after.TotalAlloc-before.TotalAlloc > 100<<20 {
		t.Errorf("Open allocated %d bytes", after.TotalAlloc-before.TotalAlloc)
	}
	commit(w, kv.OpPut, "a", []byte("kept"))
	if !files.contains(t, "kept") {
		t.Error("the journal did not start again")
	}
}

func TestCommitsDoNotWaitForTheSearchOfFullSegments(t *testing.T) {
	files := newFiles(t)
	w := openWriter(t, files)
	for range 5 {
		commit(w, kv.OpPut, "a", bytes.Repeat([]byte("secret"), 500))
		commit(w, kv.OpPut, "b", []byte("kept"))
	}
	commit(w, kv.OpPurge, "a", nil)
	last := w.last().number
	files.onRead = func(n uint64) {
		if w.mu.TryLock() {
			w.mu.Unlock()
		} else if n != last {
			t.Errorf("segment %d of %d is read under the lock of commits", n, last)
		}
	}
	w.Tidy()
	if last < 5 || files.contains(t, "secret") || !files.contains(t, "kept") {
		t.Errorf("the erasure of %d segments left the wrong values", last)
	}
}

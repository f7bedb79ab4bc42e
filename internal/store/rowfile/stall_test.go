package rowfile

import (
	"math"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/runtime/store"
)

// stalledFile holds back its reads until resume is closed.
type stalledFile struct {
	vfs.File
	began  func()
	resume chan struct{}
}

func (f stalledFile) ReadAt(p []byte, off int64) (int, error) {
	f.began()
	<-f.resume
	return f.File.ReadAt(p, off)
}

func TestAStalledReadOfTheOldFileDelaysNoOther(t *testing.T) {
	s := &mapStore{data: map[string]string{"d0": "row"}}
	r := Open(Config{FS: vfs.NewMem(), BufferBytes: 16 << 10, Scan: s.scan, Room: s.room, StoredBytes: func() uint64 { return 0 }}, 0, nil)
	defer r.Close(nil)
	build := func() {
		if err := r.build(t.Context()); err != nil {
			t.Error(err)
		}
	}
	get := func() {
		var v store.Value
		if _, ok := r.Get([]byte("d0"), math.MaxUint64, &v); !ok || string(v.Bytes) != "row" {
			t.Errorf("got %q, %t", v.Bytes, ok)
		}
	}
	build()
	old, resume, done := r.file.Load(), make(chan struct{}), make(chan struct{})
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(resume)
	old.File = stalledFile{old.File, sync.OnceFunc(func() { wg.Go(build) }), resume}
	wg.Go(get)
	wg.Go(func() {
		defer close(done)
		for r.file.Load() == old && !t.Failed() {
			runtime.Gosched()
		}
		get()
	})
	select {
	case <-done:
	case <-time.After(time.Minute):
		t.Error("a read of the new file waits")
	}
}

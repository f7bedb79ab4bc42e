package pebblestore

import (
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/typedfold/fold/runtime/store/storetest"
)

// Each Settle switches to a new log, or later to a reused one, and writes a table. Every file takes three attempts.
func TestWritesOutlastALackOfDescriptors(t *testing.T) {
	var short atomic.Bool
	var attempts atomic.Int64
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		opens := op.Kind == errorfs.OpCreate || op.Kind == errorfs.OpReuseForWrite || op.Kind == errorfs.OpOpenDir
		if opens && short.Load() && attempts.Add(1)%3 != 0 {
			return syscall.EMFILE
		}
		return nil
	}))
	s, script := mustOpen(t, "db", Options{FS: fs, Durability: None}), storetest.Script{Seed: 1}
	short.Store(true)
	for n := 1; n <= 4; n++ {
		mustApply(t, s, script, uint64(n))
		if err := s.Settle(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	short.Store(false)
	mustClose(t, s)
	again := mustOpen(t, "db", Options{FS: fs})
	defer mustClose(t, again)
	if err := script.CheckRecovered(again); err != nil || again.Cursor().Revision() != 4 || attempts.Load() < 12 {
		t.Errorf("reopened at %v after %d attempts: %v", again.Cursor(), attempts.Load(), err)
	}
}

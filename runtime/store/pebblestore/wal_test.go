package pebblestore

import (
	"errors"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/storetest"
)

// TestWriteAheadLogFails fails a sync, and each step of the switch to a new log that Settle causes. The process and reads
// go on, nothing more counts as durable, and the files open again.
func TestWriteAheadLogFails(t *testing.T) {
	for name, c := range map[string]struct {
		op       errorfs.OpKind
		switches bool
	}{
		"write":             {errorfs.OpFileWrite, false},
		"write at a switch": {errorfs.OpFileWrite, true},
		"create":            {errorfs.OpCreate, true},
	} {
		t.Run(name, func(t *testing.T) {
			var full atomic.Bool
			mem, script := vfs.NewCrashableMem(), storetest.Script{Seed: 1}
			fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind == c.op && strings.HasSuffix(op.Path, ".log") && full.Load() {
					return syscall.ENOSPC
				}
				return nil
			}))
			s := mustOpen(t, "db", Options{FS: fs, Durability: None})
			mustApply(t, s, script, 1)
			if err := s.Sync(t.Context()); err != nil {
				t.Fatal(err)
			}
			mustApply(t, s, script, 2)
			full.Store(true)
			call := s.Sync
			if c.switches {
				call = s.Settle
			}
			if err := call(t.Context()); !isPoison(err) || !errors.Is(err, store.ErrDiskFull) || s.Durable().Revision() != 1 {
				t.Errorf("%v, durable %v", err, s.Durable())
			}
			if err := script.CheckRecovered(s); err != nil {
				t.Error(err)
			}
			again := mustOpen(t, "db", Options{FS: mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})})
			defer mustClose(t, again)
			if err := script.CheckRecovered(again); err != nil || again.Cursor().Revision() < 1 {
				t.Errorf("reopened at %v: %v", again.Cursor(), err)
			}
		})
	}
}

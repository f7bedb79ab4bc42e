package pebblestore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/typedfold/fold/internal/store/erase"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// The power fails while both classes of passes run beside commits. Commit n writes row n and its index entry, and purges row
// n-purgeLag.
func TestPowerLossDuringErasure(t *testing.T) {
	t.Parallel()
	c := &crashTaker{memDisk: &memDisk{MemFS: vfs.NewCrashableMem()}, rng: rand.New(rand.NewPCG(1, 2))}
	o := Options{FS: errorfs.Wrap(c.memDisk, c), MemTableBytes: 256 << 10}
	p := openPurging(t, "db", o)
	c.opened(p.Store)
	var passes sync.WaitGroup
	defer passes.Wait()
	for n := uint64(1); n <= 4*purgeLag; n++ {
		b := store.Batch{
			Updates: []kv.Update{{Key: fmt.Sprint(n), Op: kv.OpPut, Value: numberedValue(n)}},
			Ops:     []store.Op{{Key: store.AppendKey(nil, store.SpaceIndex, fmt.Sprint(n))}},
		}
		if n > purgeLag {
			b.Updates = append(b.Updates, kv.Update{Key: fmt.Sprint(n - purgeLag), Op: kv.OpPurge})
		}
		p.erasing.queue.Stage(erase.Urgent, erase.Prefix([]byte{byte(store.SpaceIndex)}))
		c.begin(n)
		testkit.Must(p.t, p.Apply(t.Context(), &b, kv.CursorAt(n)))
		if n%purgeLag != 1 {
			continue
		}
		passes.Wait()
		for _, class := range []erase.Class{erase.Urgent, erase.Routine} {
			passes.Go(func() {
				if _, err := p.erase(t.Context(), class); err != nil {
					t.Error(err)
				}
			})
		}
	}
	passes.Wait()
	testkit.Must(p.t, p.Close())
	t.Logf("%d crashes", len(c.images))
	for _, image := range c.images {
		o.FS = image.fs
		p := openPurging(t, "db", o)
		if at := p.Cursor().Revision(); at < image.durable {
			t.Fatalf("after a crash at %v the store is at %d, but %d was durable", image.at, at, image.durable)
		}
		testkit.Must(p.t, p.pass())
		p.wantNumberedRows()
		testkit.Must(p.t, p.Close())
	}
}

const purgeLag = 20

func numberedValue(n uint64) []byte { return bytes.Repeat(fmt.Appendf(nil, "<%d>", n), 100) }

// wantNumberedRows checks that the store has the last purgeLag rows up to its cursor, and none before them.
func (p purging) wantNumberedRows() {
	p.t.Helper()
	for n, at := uint64(1), p.Cursor().Revision(); n <= at; n++ {
		var v store.Value
		found, err := p.Get(store.AppendKey(nil, store.SpaceData, fmt.Sprint(n)), &v)
		if err != nil || found != (n+purgeLag > at) || found && !bytes.HasSuffix(v.Bytes, numberedValue(n)) {
			p.t.Errorf("at %d, row %d is %.40q (%v)", at, n, v.Bytes, err)
		}
		v.Release()
	}
}

// A fold's Close cancels the pass, and then closes the store.
func TestCloseDuringErasure(t *testing.T) {
	t.Parallel()
	for _, fileOps := range []int32{1, 10, 30, 60, 100, 150} {
		ctx, cancel := context.WithCancel(t.Context())
		var left atomic.Int32
		p := openPurging(t, t.TempDir(), Options{FS: errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(errorfs.Op) error {
			if left.Add(-1) == 0 {
				cancel()
			}
			return nil
		}))})
		p.change(kv.OpPut, "a", squeezed)
		p.change(kv.OpPut, "b", "kept")
		testkit.Must(p.t, p.Settle(ctx))
		p.erasing.queue.Stage(erase.Routine, erase.Prefix([]byte{byte(store.SpaceIndex)}))
		p.change(kv.OpPurge, "a", "")
		left.Store(fileOps)
		if _, err := p.erase(ctx, erase.Routine); !errors.Is(err, context.Canceled) {
			testkit.Must(p.t, err)
		}
		cancel()
		testkit.Must(p.t, p.Close())
		p = openPurging(t, p.dir, Options{})
		testkit.Must(p.t, p.pass())
		p.wantOnDisk(squeezed, false)
		testkit.Must(p.t, p.Settle(t.Context()))
		p.wantRow("b", "kept")
	}
}

package pebblestore

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

func openWithin(t *testing.T, m *Memory) *Store {
	t.Helper()
	s, err := Open("/fold", Options{FS: vfs.NewMem(), Memory: m, Durability: None, BulkMinUpdates: 2})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

func numberedKey(i int) []byte { return store.AppendKey(nil, store.SpaceData, fmt.Sprint("k.", i)) }

// putNumbered sets rows 0 to n-1 to a revision: by updates, raw ops or an ingest, depending on the revision.
func putNumbered(t *testing.T, s *Store, n int, rev uint64) {
	b := store.Batch{Bulk: rev%100 == 99}
	for i := range n {
		u := kv.Update{Key: store.NATSKey(numberedKey(i)), Op: kv.OpPut, Version: kv.Revision(rev)}
		if rev%2 == 0 {
			b.Ops = append(b.Ops, store.Op{Key: numberedKey(i), Value: store.AppendRecord(nil, &u)})
		} else {
			b.Updates = append(b.Updates, u)
		}
	}
	if err := s.Apply(t.Context(), &b, kv.CursorAt(rev)); err != nil {
		t.Error(err)
	}
}

func numberedRevision(t *testing.T, g store.Getter, i int) uint64 {
	var v store.Value
	defer v.Release()
	_, getErr := g.Get(numberedKey(i), &v)
	r, err := store.ParseRecord(v.Bytes)
	if err = errors.Join(getErr, err); err != nil {
		t.Error(err)
	}
	return r.Version.Seq()
}

// No Get is older than the cursor, a snapshot, or another row of the same commit that was read before it.
func TestCachedReadsNeverGoBack(t *testing.T) {
	const rows = 8
	s := openWithin(t, &Memory{Bytes: 16 << 20})
	putNumbered(t, s, rows, 1)
	var done atomic.Bool
	var readers sync.WaitGroup
	readers.Go(func() {
		for i, seen := 0, uint64(0); !done.Load() && !t.Failed(); i++ {
			seen = max(seen, s.Cursor().Revision())
			if i%5 == 0 {
				snap, err := s.Snapshot()
				if err != nil {
					t.Error(err)
					return
				}
				seen = max(seen, snap.Cursor().Revision())
				if got := numberedRevision(t, snap, i%rows); got != snap.Cursor().Revision() {
					t.Errorf("revision %d in a snapshot at %v", got, snap.Cursor())
				}
				_ = snap.Close()
			}
			got := numberedRevision(t, s, i%rows)
			if got < seen {
				t.Errorf("revision %d after %d", got, seen)
			}
			seen = got
		}
	})
	for rev := uint64(2); rev < 2000 && !t.Failed(); rev++ {
		putNumbered(t, s, rows, rev)
		if got := numberedRevision(t, s, 0); got != rev {
			t.Errorf("revision %d after the commit of %d", got, rev)
		}
	}
	done.Store(true)
	readers.Wait()
}

func TestRowIsCachedUntilClose(t *testing.T) {
	s := openWithin(t, nil)
	putNumbered(t, s, 1, 1)
	numberedRevision(t, s, 0)
	if !s.rows.Get(numberedKey(0), new(store.Value)) {
		t.Error("a row that was read is not cached")
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Get(numberedKey(0), new(store.Value)); !errors.Is(err, store.ErrClosed) {
		t.Errorf("Get after Close: %v", err)
	}
}

func TestStoresShareABudget(t *testing.T) {
	m := &Memory{Bytes: unlimitedMemory}
	t.Run("open", func(t *testing.T) {
		var stores []*Store
		for i := range 200 {
			stores = append(stores, openWithin(t, m))
			putNumbered(t, stores[i], 1, uint64(i+1))
			if _, rows := m.rows.Usage(); rows == 0 || int64(rows)+m.memTables+m.stores*storeOverhead > m.Bytes {
				t.Fatalf("%d stores have %d bytes of rows and %d of memtables", m.stores, rows, m.memTables)
			}
		}
		for range 2 {
			for i, s := range stores {
				if got := numberedRevision(t, s, 0); got != uint64(i+1) {
					t.Fatalf("store %d returns the row of store %d", i+1, got)
				}
			}
		}
	})
	if _, rows := m.rows.Usage(); rows != 0 || m.blocks != nil || m.memTables != 0 || m.allocated != 0 {
		t.Errorf("left after the last Close: %d bytes of rows, %d of memtables", rows, m.memTables)
	}
}

func TestDefaultMemory(t *testing.T) {
	if got := defaultMemory(512<<20, nil); got != 128<<20 {
		t.Errorf("%d in a container of 512 MiB", got)
	}
	if got := defaultMemory(0, errors.ErrUnsupported); got != 256<<20 {
		t.Errorf("%d without a container", got)
	}
}

func TestBlocksGiveUpTheShareOfRows(t *testing.T) {
	const rows = 4000
	m := &Memory{Bytes: 16 << 20}
	s, b := openWithin(t, m), store.Batch{Bulk: true}
	for i := range rows {
		b.Updates = append(b.Updates, kv.Update{Key: store.NATSKey(numberedKey(i)), Op: kv.OpPut, Version: kv.Revision(1), Value: make([]byte, 2<<10)})
	}
	if err := s.Apply(t.Context(), &b, kv.CursorAt(1)); err != nil {
		t.Fatal(err)
	}
	cachedAfterReading := func(g store.Getter) int64 {
		for i := range rows {
			numberedRevision(t, g, i)
		}
		return m.blocks.Size()
	}
	snap, err := s.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = snap.Close() }()
	if got := cachedAfterReading(snap); got < 3<<20 || got > 4<<20+m.memTables {
		t.Errorf("%d bytes of blocks while no row is cached", got)
	}
	if got := cachedAfterReading(s); got == 0 || got > 1<<20+m.memTables {
		t.Errorf("%d bytes of blocks beside cached rows", got)
	}
}

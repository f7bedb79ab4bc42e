package pebblestore

import (
	"errors"
	"fmt"
	"path"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// comeAndGo writes the keys 0000 to 3000 after a prefix, and deletes all but the first and the last.
func comeAndGo(t *testing.T, s *Store, prefix string) {
	var b store.Batch
	for i := range 3001 {
		key := fmt.Appendf(nil, "%s%04d", prefix, i)
		b.Ops = append(b.Ops, store.Op{Key: key}, store.Op{Key: key, Delete: i%3000 != 0})
	}
	if err := s.Apply(t.Context(), &b, kv.CursorAt(1)); err != nil {
		t.Fatal(err)
	}
}

// stepsOf returns how many steps Pebble takes for read.
func stepsOf(t *testing.T, s *Store, o store.IterOptions, read func(*iterator)) int {
	it, err := s.Iter(o)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = it.Close() }()
	read(it.(*iterator))
	stats := it.(*iterator).it.Stats()
	return stats.ForwardStepCount[pebble.InternalIterCall] + stats.ReverseStepCount[pebble.InternalIterCall]
}

func TestKeyBeforeStopsAtADeletedKey(t *testing.T) {
	s := openWithin(t, nil)
	comeAndGo(t, s, "d")
	steps := stepsOf(t, s, store.IterOptions{Lower: []byte("d"), Reverse: true}, func(it *iterator) {
		for _, c := range []struct {
			below, want string
			exists      bool
		}{{"e", "d3000", true}, {"d3000", "d2999", false}, {"d1500", "d1499", false}, {"d0001", "d0000", true}, {"d0000", "", false}} {
			if key, exists := it.KeyBefore([]byte(c.below)); string(key) != c.want || exists != c.exists {
				t.Errorf("got %q, %t; want %+v", key, exists, c)
			}
		}
	})
	if steps > 10 {
		t.Errorf("%d steps", steps)
	}
}

func TestTombstonesAreCompacted(t *testing.T) {
	for prefix, reads := range map[string]int{"index entries": 0, "data that is read": 10} {
		synctest.Test(t, func(t *testing.T) {
			s := openWithin(t, new(Memory))
			scan := func() int {
				return stepsOf(t, s, store.WithPrefix([]byte(prefix)), func(it *iterator) {
					keys := 0
					for it.Next() {
						keys++
					}
					if keys != 2 {
						t.Errorf("%s: %d keys, want 2", prefix, keys)
					}
				})
			}
			for round := range 3 {
				comeAndGo(t, s, prefix)
				for range reads {
					scan()
				}
				time.Sleep(2 * compactEvery)
				if steps := scan(); steps > 10 {
					t.Errorf("%s, round %d: %d steps", prefix, round, steps)
				}
			}
		})
	}
}

// A compaction needs a flush, which a full disk can hold up for an hour. The next compaction must still come soon.
func TestTombstonesAreCompactedAgainAfterAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stalls atomic.Bool
		disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpCreate && path.Ext(op.Path) == ".sst" && stalls.Swap(false) {
				time.Sleep(time.Hour)
			}
			return nil
		}))
		s := mustOpen(t, "/fold", Options{FS: disk, Memory: new(Memory), Durability: None})
		defer mustClose(t, s)
		steps := func() int {
			return stepsOf(t, s, store.WithPrefix([]byte("index")), func(it *iterator) {
				for it.Next() {
				}
			})
		}
		stalls.Store(true)
		comeAndGo(t, s, "index")
		time.Sleep(time.Hour + time.Minute)
		if stalls.Load() {
			t.Fatal("no compaction has met the stall")
		}
		comeAndGo(t, s, "index")
		time.Sleep(compactRest * longestCompaction)
		if n := steps(); n > 10 {
			t.Errorf("a scan takes %d steps", n)
		}
	})
}

// Pebble's own rule for tombstones would rewrite the whole index after each flush.
func TestUpdatesOfAnIndexRewriteLittle(t *testing.T) {
	const entries, flushes, updates = 200_000, 3, 1000
	synctest.Test(t, func(t *testing.T) {
		var written atomic.Uint64
		events := &pebble.EventListener{CompactionEnd: func(c pebble.CompactionInfo) {
			for _, table := range c.Output.Tables {
				written.Add(table.Size)
			}
		}}
		s := testkit.Value(Open("/fold", Options{FS: vfs.NewMem(), Durability: None, NoRowFile: true, Events: events}))
		defer func() { testkit.Must(t, s.Close()) }()
		entry := func(i, version int) []byte {
			return fmt.Appendf(nil, "x%06d%x", i, uint64(i+version)*0x9e3779b97f4a7c15)
		}
		var b store.Batch
		for i := range entries {
			b.Ops = append(b.Ops, store.Op{Key: entry(i, 0)})
		}
		testkit.Must(t, errors.Join(s.Apply(t.Context(), &b, kv.CursorAt(1)), s.db.Flush()))
		testkit.Must(t, s.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false))
		size := s.tableBytes()
		written.Store(0)
		for flush := range flushes {
			b.Ops = nil
			for i := flush; i < entries; i += entries / updates {
				b.Ops = append(b.Ops, store.Op{Key: entry(i, 0), Delete: true}, store.Op{Key: entry(i, 1)})
			}
			testkit.Must(t, errors.Join(s.Apply(t.Context(), &b, kv.CursorAt(1)), s.db.Flush()))
			time.Sleep(time.Minute)
		}
		if got := written.Load(); got > size*3/2 {
			t.Errorf("compactions have written %d bytes, want no more than one rewrite of the index's %d", got, size)
		}
	})
}

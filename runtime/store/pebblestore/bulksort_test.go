package pebblestore

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/typedfold/fold/runtime/store"
)

// The keys repeat, are prefixes of each other, and end in zeros at every length.
func TestBulkSortsByKeyAndAge(t *testing.T) {
	for seed := range uint64(50) {
		r := rand.New(rand.NewPCG(seed, 0))
		b := store.Batch{Ops: []store.Op{{Key: []byte("d")}, {Key: []byte("index with a long prefix")}}}
		for range 300 {
			key := b.Ops[r.IntN(len(b.Ops))].Key
			key = bytes.Clone(key[:max(len(key)-r.IntN(3), 1)])
			for range r.IntN(6) {
				key = append(key, []byte{0, 0, 0, 8, 0xff}[r.IntN(5)])
			}
			b.Ops = append(b.Ops, store.Op{Key: key})
		}
		var w bulk
		w.collect(&b)
		want := slices.Clone(w.runs)
		slices.SortStableFunc(want, func(x, y bulkRun) int { return bytes.Compare(w.key(&x), w.key(&y)) })
		w.sort(w.runs, 0)
		for i, got := range w.runs {
			if got.from != want[i].from {
				t.Fatalf("seed %d: at %d is write %d of %q, want %d of %q", seed, i, got.from, w.key(&got), want[i].from, w.key(&want[i]))
			}
		}
	}
}

func TestBulkBatchesThatAreIngested(t *testing.T) {
	for _, c := range []struct {
		option, updates int
		bulk, want      bool
	}{{0, 5000, true, true}, {0, 5000, false, false}, {0, 100, true, false}, {6000, 5000, true, false}, {-1, 5000, true, false}} {
		s := Store{opts: Options{BulkMinUpdates: c.option}.withDefaults()}
		b := store.Batch{Updates: newFeed(c.updates).next(c.updates), Bulk: c.bulk}
		if got := s.ingests(&b, uint64(60*c.updates)); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

package projections

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	pb "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// rewrite replaces the records from a number on with n others.
func (w *world) rewrite(from, n int) {
	w.mu.Lock()
	w.records = w.records[:from:from]
	w.mu.Unlock()
	for range n {
		w.add(change("rewritten"))
	}
}

// TestRewriteAtEachStepOfAStart rewrites the last applied record before each call that a restart makes.
func TestRewriteAtEachStepOfAStart(t *testing.T) {
	for n := int64(1); n <= 3; n++ {
		inWorld(t, func(w *world) {
			dir, f := w.TempDir(), &fault{n: n}
			w.fill(1, 20)
			testkit.Check(w.live(dir, options("1", 0)).Close())
			w.call = func() error {
				if f.strikes("") {
					w.rewrite(19, 3)
				}
				return nil
			}
			p := testkit.Value(w.project(w.open(dir), applyOf("1"), options("1", 0)))
			if err := w.stopped(p); !errors.Is(err, runtime.ErrLogRewound) || p.Cursor().Revision() != 20 {
				w.Errorf("call %d: at %v: %v", n, p.Cursor(), err)
			}
		})
	}
}

func TestRewriteOfRecordsThatAreReceivedButNotApplied(t *testing.T) {
	inWorld(t, func(w *world) {
		w.add(change("a"))
		f := &fault{n: -1}
		w.call = func() error {
			if f.strikes("cut") {
				w.rewrite(1, 5)
				return errFault
			}
			return nil
		}
		p := testkit.Value(w.project(w.open(w.TempDir()), func(tx *tf.TallyTx, r tf.TallyRecord) error {
			time.Sleep(time.Minute)
			return applyOf("1")(tx, r)
		}, options("1", 0)))
		testkit.Check(p.WaitHydrated(w.ctx))
		synctest.Wait()
		f.kind, f.n = "cut", 2
		w.add(change("lost"))
		if err := w.stopped(p); !errors.Is(err, runtime.ErrLogRewound) || p.Cursor().Revision() != 2 {
			w.Errorf("at %v: %v", p.Cursor(), err)
		}
	})
}

func TestRestoredStream(t *testing.T) {
	for _, first := range []uint64{0, 10, 20} {
		inWorld(t, func(w *world) {
			behind, current, o, source := w.TempDir(), w.TempDir(), options("1", 0), w.source()
			w.fill(1, 5)
			testkit.Check(w.live(behind, o).Close())
			w.fill(2, 15)
			testkit.Check(w.live(current, o).Close())
			w.export(source, "1")
			w.fill(3, 5)
			w.first, w.created = first, w.created.Add(time.Hour)

			p := w.live(current, o)
			if m := testkit.Value(p.Export(w.ctx, filepath.Join(w.TempDir(), "new"))); m.Log.CreatedUnixNano != w.created.UnixNano() || p.Status().Repair.Put > 0 {
				w.Errorf("first %d: a new artifact is of log %d; repair %+v", first, m.Log.CreatedUnixNano, p.Status().Repair)
			}
			testkit.Value(p.Decide(w.ctx, always(change("a"))))
			o.Repair.Source = source
			w.live(w.TempDir(), o)
			o.Repair.AdoptNewLog = first > 5 // nothing is left to compare its rows with
			w.live(behind, o)
		})
	}
}

func TestRestoreThatLostRecords(t *testing.T) {
	for _, first := range []uint64{10, 20} {
		inWorld(t, func(w *world) {
			dir, o, source := w.TempDir(), options("1", 0), w.source()
			w.fill(1, 20)
			testkit.Check(w.live(dir, o).Close())
			w.export(source, "1")
			w.rewrite(19, 5)
			w.first, w.created, o.Repair.Source = first, w.created.Add(time.Hour), source
			for _, dir := range []string{dir, w.TempDir()} {
				if err := w.stopped(testkit.Value(w.project(w.open(dir), applyOf("1"), o))); !errors.As(err, new(*runtime.RebuildError)) {
					w.Errorf("first %d: %v", first, err)
				}
			}
		})
	}
}

// measuredStore notes the size of its largest commit.
type measuredStore struct {
	store.Store
	mu      sync.Mutex
	largest int
}

func (s *measuredStore) Apply(ctx context.Context, b *store.Batch, c kv.Cursor) error {
	size := 0
	for _, u := range b.Updates {
		size += len(u.Value)
	}
	for _, op := range b.Ops {
		size += len(op.Value)
	}
	s.mu.Lock()
	s.largest = max(s.largest, size)
	s.mu.Unlock()
	return s.Store.Apply(ctx, b, c)
}

func TestCommitsFollowCacheBytes(t *testing.T) {
	const cache, row = 100_000, 10_000
	apply := func(tx *tf.TallyTx, r tf.TallyRecord) error {
		return tx.Counter.Put(&pb.Counter{Group: "g", Name: r.Value.Name, Merged: map[string]int64{strings.Repeat("x", row): 1}})
	}
	for _, bulk := range []int{10, 0} {
		inWorld(t, func(w *world) {
			dir := w.TempDir()
			for i := range 200 {
				w.add(change(fmt.Sprint(i)))
			}
			for _, version := range []string{"1", "2"} { // live, and in a rebuild
				s, o := &measuredStore{Store: w.open(dir)}, options(version, 0)
				o.CacheBytes, o.Batch.BulkMax = cache, bulk
				p := testkit.Value(w.project(s, apply, o))
				testkit.Check(p.WaitHydrated(w.ctx))
				n := testkit.Value(p.Counter.Count(w.ctx, tf.CounterAll()))
				testkit.Check(p.Close())
				if n != 200 || s.largest > cache+2*row {
					w.Errorf("bulk %d, version %s: %d rows, and a commit of %d bytes", bulk, version, n, s.largest)
				}
			}
		})
	}
}

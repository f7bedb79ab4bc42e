package projections

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	pb "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/protocol"
)

// These tests change the stream or stop the projection while it is in use.

func change(name string) *pb.Change { return &pb.Change{Group: "g", Name: name, Delta: 1} }

// replaceable returns a function that ends the one running read, and makes the stream a new one with n records of row "new".
func (w *world) replaceable() func(n int) {
	var cut atomic.Bool
	w.call = func() error {
		if cut.Swap(false) {
			return errFault
		}
		return nil
	}
	return func(n int) {
		synctest.Wait()
		cut.Store(true)
		w.land(w.tail(), "")
		time.Sleep(time.Millisecond)
		synctest.Wait()
		w.mu.Lock()
		w.created, w.records = w.created.Add(time.Second), nil
		w.mu.Unlock()
		for range n {
			w.add(change("new"))
		}
	}
}

func TestTrimWhileANewNodeCatchesUp(t *testing.T) {
	inWorld(t, func(w *world) {
		w.fill(1, 20)
		w.add(change("last"))
		p := testkit.Value(w.project(w.open(w.TempDir()), func(tx *tf.TallyTx, r tf.TallyRecord) error {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.first = r.SeqNum
			return applyOf("1")(tx, r)
		}, options("1", 0)))
		synctest.Wait()
		w.verify(p, "1")
	})
}

func TestDecisionOnOldRowsStaysOutOfANewStream(t *testing.T) {
	for name, c := range map[string]struct {
		length  int
		records []*pb.Change
	}{
		"as long":       {2, []*pb.Change{change("stale")}},
		"as long later": {1, []*pb.Change{change("stale")}},
		"no records":    {1, nil},
	} {
		inWorld(t, func(w *world) {
			replace, o := w.replaceable(), options("1", 0)
			o.Repair.AdoptNewLog = true
			w.fill(1, 2)
			p := w.live(w.TempDir(), o)
			defer time.AfterFunc(time.Minute, func() { w.add(change("new")) }).Stop()
			_, err := p.Decide(w.ctx, func(tf.TallyView) ([]*pb.Change, error) {
				replace(c.length)
				return c.records, nil
			})
			if !errors.Is(err, runtime.ErrLogReplaced) || w.tail() != uint64(c.length) {
				w.Errorf("%s: tail %d, error %v", name, w.tail(), err)
			}
		})
	}
}

func TestDecisionIsNotResentToANewStream(t *testing.T) {
	inWorld(t, func(w *world) {
		replace, o := w.replaceable(), options("1", 0)
		o.Repair.AdoptNewLog = true
		w.fill(1, 2)
		p := w.live(w.TempDir(), o)
		w.answer = func(landFunc) protocol.DecideAnswer {
			w.answer = nil
			replace(2)
			time.Sleep(time.Minute) // the projection is live again
			return protocol.DecideUnavailable
		}
		if _, err := p.Decide(w.ctx, always(change("stale"))); !errors.Is(err, runtime.ErrLogReplaced) || w.tail() != 2 {
			w.Errorf("tail %d, error %v", w.tail(), err)
		}
		testkit.Value(p.Decide(w.ctx, always(change("fresh"))))
	})
}

func TestWatchFollowsAShorterNewStream(t *testing.T) {
	inWorld(t, func(w *world) {
		replace, o := w.replaceable(), options("1", 0)
		o.Repair.AdoptNewLog = true
		w.fill(1, 20)
		p := w.live(w.TempDir(), o)
		var total atomic.Int64
		go func() {
			for e := range p.Counter.Watch(w.ctx, []tf.CounterPrefix{tf.CounterByGroup("g")}) {
				total.Add(e.New.GetTotal())
			}
		}()
		replace(0)
		time.Sleep(time.Minute)
		testkit.Value(p.Decide(w.ctx, always(change("a"))))
		synctest.Wait()
		if total.Load() != 1 {
			w.Errorf("watched a total of %d, want 1", total.Load())
		}
	})
}

func TestAdoptingAtTheSameCursorRebuildsOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		dir, o := w.TempDir(), options("1", 0)
		w.fill(1, 20)
		testkit.Check(w.live(dir, o).Close())
		w.records = w.records[:15]
		w.fill(2, 5)
		rebuilds := 0
		o.Repair.AdoptNewLog, o.Events.Rebuild = true, func(p runtime.RebuildProgress) {
			if p.Table == "" && p.Done == 0 {
				if rebuilds++; rebuilds == 10 {
					w.add(change("a")) // ends the loop
				}
			}
		}
		w.live(dir, o)
		if rebuilds != 1 {
			w.Errorf("%d rebuilds", rebuilds)
		}
	})
}

func TestDecideReturnsWhyTheProjectionStopped(t *testing.T) {
	inWorld(t, func(w *world) {
		o := options("1", 0)
		o.Events.Stopped = func(runtime.Cursor, error) { time.Sleep(time.Second) }
		p := testkit.Value(w.project(w.open(w.TempDir()), func(*tf.TallyTx, tf.TallyRecord) error {
			if w.tail() > 0 { // the trial passes
				panic(errFault)
			}
			return nil
		}, o))
		_, err := p.Decide(w.ctx, always(change("a")))
		if !errors.As(err, new(*runtime.AppendedError)) || !errors.As(err, new(*runtime.ApplyError)) || errors.Is(err, context.Canceled) {
			w.Errorf("Decide: %.200v", err)
		}
	})
}

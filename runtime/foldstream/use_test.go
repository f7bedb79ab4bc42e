package foldstream_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/testkit"
	pb "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/runtime"
)

func TestDecisionsThatAppendNothing(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	p := w.project(w.hits, t.TempDir(), 1)
	testkit.Value(p.Decide(w.ctx, oneHit))
	refused := func(ctx context.Context, want error, during func()) {
		t.Helper()
		_, err := p.Decide(ctx, func(v tf.HitsView) ([]*pb.Hit, error) { during(); return oneHit(v) })
		if tail := testkit.Value(w.c.Tail(w.ctx, addr)).SeqNum; !errors.Is(err, want) || errors.Is(err, runtime.ErrOutcomeUnknown) || tail != 1 {
			t.Errorf("tail %d, error %v; want %v", tail, err, want)
		}
	}
	ctx, cancel := context.WithCancel(w.ctx)
	refused(ctx, context.Canceled, cancel)
	_, err := p.Decide(w.ctx, func(tf.HitsView) ([]*pb.Hit, error) { return slices.Repeat([]*pb.Hit{{}}, 1001), nil })
	if !errors.As(err, new(*client.InvalidError)) {
		t.Errorf("too many records: %v", err)
	}
	refused(w.ctx, client.ErrFencedOut, func() { testkit.Value(w.hits.Fence(w.ctx, "other")) })
}

// TestRacingNodesTakeEachSeatOnce decides on an index, among records that delete rows, are rejected or are foreign.
func TestRacingNodesTakeEachSeatOnce(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	s := tf.NewTallyStream(w.c, addr)
	apply := func(tx *tf.TallyTx, r tf.TallyRecord) error {
		c := r.Value
		for row, err := range tx.Counter.List(tf.CounterByGroup(c.Group)) {
			testkit.Check(err)
			if c.Merge {
				testkit.Check(tx.Counter.Delete(row.Key))
			}
		}
		if err := tx.Counter.Put(&pb.Counter{Group: c.Group, Name: c.Name, Total: c.Delta}); err != nil || c.Refuse {
			return runtime.RejectRecord(err)
		}
		return nil
	}
	testkit.Value(s.Append(w.ctx, &pb.Change{Group: "g", Name: "gone", Delta: 1}, &pb.Change{Group: "g", Name: "first", Merge: true}))
	var nodes []*tf.TallyProjection
	var wg sync.WaitGroup
	for node := range 3 {
		p := testkit.Value(tf.ProjectTally(w.ctx, s, open(t.TempDir()), apply, w.o))
		defer func() { testkit.Check(p.Close()) }()
		nodes = append(nodes, p)
		wg.Go(func() {
			for i := range 5 {
				testkit.Value(s.Append(w.ctx, &pb.Change{Group: "g", Name: "refused", Merge: true, Refuse: true}))
				testkit.Value(w.c.Append(w.ctx, addr, client.Record{Body: []byte{0xff}}))
				testkit.Value(p.Decide(w.ctx, func(v tf.TallyView) ([]*pb.Change, error) {
					seat := int64(0)
					for testkit.Value(v.Counter.CountByTotal(w.ctx, seat)) > 0 {
						seat++
					}
					return []*pb.Change{{Group: "g", Name: fmt.Sprint(node, "-", i), Delta: seat}}, nil
				}))
			}
		})
	}
	wg.Wait()
	for _, p := range nodes {
		testkit.Check(p.WaitApplied(w.ctx, runtime.Seq(2+3*15)))
		for seat := range int64(16) {
			if n := testkit.Value(p.Counter.CountByTotal(w.ctx, seat)); n != 1 {
				t.Errorf("seat %d is taken %d times", seat, n)
			}
		}
		if r := testkit.Value(p.Replay(w.ctx)); r.Differences != 0 || p.Status().SetAside != 30 {
			t.Errorf("replay %+v; %d records set aside", r, p.Status().SetAside)
		}
	}
}

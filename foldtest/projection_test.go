package foldtest_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	tallyv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
)

var errMerge = errors.New("no merges")

func apply(tx *tallyv1fold.TallyTx, r tallyv1fold.TallyRecord) error {
	key := tallyv1fold.CounterKey{Group: r.Value.GetGroup(), Name: r.Value.GetName()}
	old, _, err := tx.Counter.Get(key)
	switch {
	case err != nil:
		return err
	case r.Value.GetMerge():
		return errMerge
	case r.Value.GetRefuse():
		return fold.RejectRecord(errors.New("refused"))
	}
	return tx.Counter.Put(&tallyv1.Counter{Group: key.Group, Name: key.Name, Total: old.GetTotal() + r.Value.GetDelta()})
}

func TestProjection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, ctx := foldtest.OpenProjection(t, tallyv1fold.ProjectTally, apply, fold.Resident(tallyv1fold.CounterDesc)), t.Context()
		key := tallyv1fold.CounterKey{Group: "g", Name: "n"}
		add := func(delta int64) *tallyv1.Change { return &tallyv1.Change{Group: "g", Name: "n", Delta: delta} }
		want := func(total int64) {
			t.Helper()
			if c, _ := p.Tables.Counter.Peek(key); c.GetTotal() != total {
				t.Fatalf("the total is %d, want %d", c.GetTotal(), total)
			}
		}
		if err := p.Append(ctx, add(1), add(2)); err != nil {
			t.Fatal(err)
		}
		want(3)

		err := p.Append(ctx, &tallyv1.Change{Refuse: true}, add(4))
		if rej, ok := errors.AsType[*fold.Rejection](err); !ok || rej.Revision != 3 {
			t.Errorf("Append of a refused record returns %v", err)
		}
		want(7)

		_, err = p.Tables.Decide(ctx, func(v tallyv1fold.TallyView) ([]*tallyv1.Change, error) {
			c, _, err := v.Counter.Get(ctx, key)
			return []*tallyv1.Change{add(c.GetTotal())}, err
		})
		if err := errors.Join(err, p.Append(ctx, add(1))); err != nil {
			t.Fatal(err)
		}
		want(15)

		if err := p.Append(ctx, &tallyv1.Change{Merge: true}); !errors.Is(err, errMerge) {
			t.Errorf("Append of a record that apply fails for returns %v", err)
		}
	})
}

func TestStreamCampaign(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ttl = 10 * time.Second
		p, ctx := foldtest.OpenProjection(t, tallyv1fold.ProjectTally, apply), t.Context()
		campaign := func() *client.Term {
			term, err := p.Stream.Campaign(ctx, ttl)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(term.Resign)
			return term
		}
		want := func(err, want error) {
			t.Helper()
			if !errors.Is(err, want) {
				t.Fatalf("got %v, want %v", err, want)
			}
		}
		change := &tallyv1.Change{Group: "g", Name: "n", Delta: 1}
		decide := func(p *tallyv1fold.TallyProjection) error {
			_, err := p.Decide(ctx, func(tallyv1fold.TallyView) ([]*tallyv1.Change, error) { return []*tallyv1.Change{change}, nil })
			return err
		}

		first, began := campaign(), time.Now()
		old := p.Stream.Presenting(first.Token())
		leader, err := fold.OpenProjection(ctx, old, "leader", tallyv1fold.ProjectTally, apply, foldtest.Disk(), fold.Logger(testkit.Logger(t, "the leader")))
		want(err, nil)
		defer leader.Close()
		want(decide(leader.Tables), nil)
		want(decide(p.Tables), client.ErrFencedOut)

		time.AfterFunc(3*ttl, first.Resign)
		second := campaign()
		if waited := time.Since(began); waited < 3*ttl || waited > 3*ttl+ttl/4 {
			t.Errorf("the second term began after %v", waited)
		}
		want(decide(leader.Tables), client.ErrFencedOut)
		_, err = old.Append(ctx, change)
		want(err, client.ErrFencedOut)
		_, err = p.Stream.Presenting(second.Token()).AppendMatch(ctx, 0, change)
		if missed, ok := errors.AsType[*client.SequenceError](err); !ok || missed.Tail.SeqNum != 1 {
			t.Errorf("an append at a wrong number returns %v", err)
		}
		end, err := p.Stream.Presenting(second.Token()).Append(ctx, change)
		want(errors.Join(err, p.WaitApplied(ctx, end)), nil)
		if c, _, _ := p.Tables.Counter.Get(ctx, tallyv1fold.CounterKey{Group: "g", Name: "n"}); c.GetTotal() != 2 {
			t.Errorf("the total is %d, want 2", c.GetTotal())
		}

		_, err = p.Stream.Fence(ctx, "hold")
		want(err, nil)
		time.Sleep(ttl / 2)
		if second.Context().Err() == nil {
			t.Error("Fence did not end the term")
		}
		if _, err := p.Stream.Fence(ctx, first.Token()); !errors.As(err, new(*client.InvalidError)) {
			t.Errorf("Fence with an old term's token returns %v", err)
		}
	})
}

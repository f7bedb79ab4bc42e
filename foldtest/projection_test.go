package foldtest_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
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

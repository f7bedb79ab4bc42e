package writes

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/lease"
)

// deposedReads is a bucket whose Entry is answered by a deposed leader.
type deposedReads struct {
	*kvtest.Log
	stale map[string]kv.Entry
	// unconfirmed is the error of ConfirmEntry.
	unconfirmed error
	// lost is called after an Update, whose reply is then lost.
	lost func()
}

func newDeposedReads() *deposedReads {
	return &deposedReads{Log: kvtest.NewLog(kvtest.Options{}), stale: map[string]kv.Entry{}}
}

// freeze makes Entry return the key's present message from now on.
func (b *deposedReads) freeze(t *testing.T, key string) {
	b.stale[key] = testkit.Value(b.Log.Entry(t.Context(), key))
}

func (b *deposedReads) Entry(ctx context.Context, key string) (kv.Entry, error) {
	if e, ok := b.stale[key]; ok {
		return e, nil
	}
	return b.Log.Entry(ctx, key)
}

func (b *deposedReads) ConfirmEntry(ctx context.Context, key string, _ kv.Entry, _ bucket.Span) (kv.Entry, error) {
	if b.unconfirmed != nil {
		return kv.Entry{}, b.unconfirmed
	}
	return bucket.CurrentEntry(ctx, b.Log, key)
}

func (b *deposedReads) Update(
	ctx context.Context, key string, value []byte, at kv.Version, o kv.PutOptions,
) (kv.Version, error) {
	v, err := b.Log.Update(ctx, key, value, at, o)
	if err == nil && b.lost != nil {
		b.lost()
		return kv.Version{}, kv.ErrOutcomeUnknown
	}
	return v, err
}

func routeTo(origin string) *routesv1.Route {
	return &routesv1.Route{Tenant: "acme", Domain: "shop.example", Origin: origin}
}

// staleRoute returns a writer whose reads show the origin "old", although the row has the origin "new".
func staleRoute(t *testing.T) (*deposedReads, routesv1fold.RouteWriter, routesv1fold.RouteKey) {
	b := newDeposedReads()
	w := routesv1fold.NewRouteWriter(b, runtime.WithLogicalBucket("edge"))
	rev := testkit.Value(w.Put(t.Context(), routeTo("old")))
	b.freeze(t, rev.KeyString())
	testkit.Value(w.Put(t.Context(), routeTo("new")))
	return b, w, rev.Key()
}

var errSkip = errors.New("nothing to do")

func setOrigin(origin string) func(*routesv1.Route, bool) (*routesv1.Route, error) {
	return func(r *routesv1.Route, _ bool) (*routesv1.Route, error) {
		if r.Origin == origin {
			return nil, errSkip
		}
		r.Origin = origin
		return r, nil
	}
}

func TestMutateDeclinesOnlyOnTheCurrentRow(t *testing.T) {
	b, w, key := staleRoute(t)
	b.unconfirmed = errors.New("no leader")
	_, err := w.Mutate(t.Context(), key, setOrigin("old"))
	if errors.Is(err, errSkip) || classOf(err) != "not_written" {
		t.Errorf("without a confirmation: %v, want ErrNotWritten", err)
	}
	b.unconfirmed = nil
	if _, err := w.Mutate(t.Context(), key, setOrigin("old")); err != nil {
		t.Errorf("on a stale row: %v, want a write", err)
	}
	if _, err := w.Mutate(t.Context(), key, setOrigin("old")); err != errSkip {
		t.Errorf("on the current row: %v, want the function's error", err)
	}
}

func TestAPlanComparesWithTheCurrentRow(t *testing.T) {
	_, w, _ := staleRoute(t)
	if p := testkit.Value(w.Plan(t.Context(), []*routesv1.Route{routeTo("old")})); p.Changed != 1 {
		t.Errorf("the plan changes %d rows and leaves %d, want 1 and 0", p.Changed, p.Unchanged)
	}
}

func TestAPlanGetsNoConflictFromAStaleRead(t *testing.T) {
	b, w, _ := staleRoute(t)
	p := testkit.Value(w.Plan(t.Context(), []*routesv1.Route{routeTo("wanted")}))
	b.lost = func() {}
	if _, err := p.Apply(t.Context(), fold.Force()); err != nil {
		t.Errorf("error %v, want the write to be found", err)
	}
}

func TestAnOverwrittenChangeOfAPlanIsNoConflict(t *testing.T) {
	b, w, _ := staleRoute(t)
	p := testkit.Value(w.Plan(t.Context(), []*routesv1.Route{routeTo("wanted")}))
	b.lost = func() { testkit.Value(w.Put(t.Context(), routeTo("rival"))) }
	if _, err := p.Apply(t.Context(), fold.Force()); classOf(err) != "unknown" {
		t.Errorf("error %v of class %q, want unknown", err, classOf(err))
	}
}

func TestALeaseIsNotLostToAStaleRead(t *testing.T) {
	b := newDeposedReads()
	b.Set("export", "an earlier holder")
	earlier := testkit.Value(b.Entry(t.Context(), "export"))
	l := testkit.Value(lease.New(lease.Options{Bucket: b, Key: "export", Holder: "me"}))
	guard, won, err := l.TryAcquire(t.Context(), time.Minute)
	if !won {
		t.Fatalf("the lease was not acquired: %v", err)
	}
	b.stale["export"], b.lost = earlier, func() {}
	if outcome, err := guard.Complete(t.Context(), kv.CursorAt(5)); outcome != lease.OutcomeRecorded {
		t.Errorf("outcome %v, %v; want it to be recorded", outcome, err)
	}
}

package owners

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// campaign returns a channel that receives the node's term.
func (n *node) campaign() <-chan *runtime.Term {
	won := make(chan *runtime.Term, 1)
	go func() {
		if term, err := n.Campaign(n.t.Context(), ttl); err == nil {
			won <- term
		}
	}()
	return won
}

func wantWin(t *testing.T, won <-chan *runtime.Term, within time.Duration) *runtime.Term {
	t.Helper()
	select {
	case term := <-won:
		return term
	case <-time.After(within):
		t.Fatalf("no term within %v", within)
		return nil
	}
}

func wantNoWin(t *testing.T, won <-chan *runtime.Term, within time.Duration) {
	t.Helper()
	select {
	case <-won:
		t.Fatalf("a term within %v", within)
	case <-time.After(within):
	}
}

func (n *node) write(as runtime.WriterOption) error {
	_, err := ownedv1fold.NewPolicyWriter(n.bucket, as).Put(context.Background(), &ownedv1.Policy{Id: "p"})
	return err
}

func wantFencedOut(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, runtime.ErrFencedOut) {
		t.Fatalf("got %v, want ErrFencedOut", err)
	}
}

func TestSuccession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("control")
		a, b := startNode(t, l), startNode(t, l)
		first := wantWin(t, a.campaign(), time.Second)
		testkit.Must(t, a.write(first))
		last, next := l.Bounds().Last, b.campaign()
		wantNoWin(t, next, 10*ttl)
		if l.Bounds().Last != last || first.Context().Err() != nil {
			t.Fatalf("an idle term wrote %d messages; its context: %v", l.Bounds().Last-last, first.Context().Err())
		}

		a.down.Store(true)
		wantNoWin(t, next, ttl/2)
		second := wantWin(t, next, ttl)
		if first.Context().Err() == nil {
			t.Fatal("the term of a leader that is cut off has not ended")
		}
		a.down.Store(false)
		wantFencedOut(t, a.write(first))
		testkit.Must(t, b.write(second))

		next = a.campaign()
		second.Resign()
		wantWin(t, next, ttl/5)
		next = b.campaign()
		testkit.Must(t, a.Close())
		wantWin(t, next, ttl/5)
	})
}

func TestNewLeaderReadsOldWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("control")
		testkit.Must(t, (&node{bucket: link{l, new(faults)}}).write(nil))
		l.Inject(kvtest.Fault{At: kvtest.PointOpen, Delay: ttl / 2})
		a := startNode(t, l)
		wantWin(t, a.campaign(), ttl)
		if _, ok, err := a.policy.Get(t.Context(), ownedv1fold.PolicyKey{ID: "p"}); !ok {
			t.Fatalf("the leader does not read an earlier write: %v", err)
		}
	})
}

func TestStuckFoldDoesNotKeepTheTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("control")
		l.Inject(kvtest.Fault{At: kvtest.PointOpen, Delay: -1})
		stuck := startNode(t, l).campaign()
		time.Sleep(time.Second)
		wantWin(t, startNode(t, l).campaign(), time.Minute)
		wantNoWin(t, stuck, time.Minute)
	})
}

func TestSlowWinnerDoesNotReplaceTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("control")
		slow, fast := startNode(t, l), startNode(t, l)
		release := slow.hold(func(op, _ string) bool { return op == "claim" })
		late := slow.campaign()
		synctest.Wait()
		term := wantWin(t, fast.campaign(), time.Second)
		release()
		wantNoWin(t, late, 3*ttl)
		testkit.Must(t, fast.write(term))
	})
}

func TestClaimWithoutAReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("control")
		a := startNode(t, l)
		l.Inject(kvtest.Fault{At: kvtest.PointWrite, Fail: true}, kvtest.Fault{At: kvtest.PointWrite, Skip: 1, AnswerLost: true})
		testkit.Must(t, a.write(wantWin(t, a.campaign(), ttl/2)))
	})
}

func TestCandidateWaitsAfterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("control")
		a, b := startNode(t, l), startNode(t, l)
		term := wantWin(t, a.campaign(), time.Second)
		next := b.campaign()
		time.Sleep(ttl)
		heartbeatsOf(t, l).Recreate()
		b.down.Store(true)
		time.Sleep(5 * ttl)
		b.down.Store(false)
		wantNoWin(t, next, 3*ttl)
		testkit.Must(t, errors.Join(term.Context().Err(), a.write(term)))
	})
}

func TestManualFence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("control")
		a := startNode(t, l)
		testkit.Value(runtime.Fence(t.Context(), l, "gen-41"))
		next := a.campaign()
		wantNoWin(t, next, ttl-time.Second)
		testkit.Must(t, a.write(runtime.WithFencingToken("gen-41")))
		term := wantWin(t, next, ttl/2)
		wantFencedOut(t, a.write(runtime.WithFencingToken("gen-41")))
		testkit.Must(t, a.write(runtime.WithFencingToken(term.Token())))

		testkit.Value(runtime.Fence(t.Context(), l, "gen-42"))
		wantFencedOut(t, a.write(term))
		time.Sleep(ttl / 3)
		if term.Context().Err() == nil {
			t.Fatal("Fence did not end the term")
		}
		testkit.Value(runtime.Fence(t.Context(), l, "hold"))
		next = a.campaign()
		wantNoWin(t, next, 5*ttl)
		testkit.Value(runtime.Fence(t.Context(), l, ""))
		wantWin(t, next, ttl/5)
		if _, err := runtime.Fence(t.Context(), l, term.Token()); !errors.Is(err, runtime.ErrFencingToken) {
			t.Fatalf("Fence with an old term's token: %v", err)
		}
	})
}

func TestLead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("control")
		a, b := startNode(t, l), startNode(t, l)
		won, results, ended := make(chan *runtime.Term, 9), make(chan error, 9), make(chan error)
		go func() {
			ended <- a.Lead(t.Context(), ttl, func(_ context.Context, term *runtime.Term) error {
				won <- term
				return <-results
			})
		}()
		results <- nil
		first := wantWin(t, won, time.Second)
		wantNoWin(t, won, 3*ttl)
		testkit.Must(t, errors.Join(first.Context().Err(), a.write(first)))

		testkit.Value(runtime.Fence(t.Context(), l, ""))
		wantWin(t, won, ttl/2)
		next := b.campaign()
		results <- errors.New("the work has failed")
		other := wantWin(t, next, ttl/5)
		other.Resign()
		wantNoWin(t, won, ttl/2)
		results <- nil
		wantWin(t, won, ttl)

		testkit.Must(t, a.Close())
		if err := testkit.Receive(t, "the call ends", ended); !errors.Is(err, runtime.ErrStopped) {
			t.Errorf("Lead on a fold that is closed: %v", err)
		}
	})
}

func TestCampaignEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("control")
		a, b := startNode(t, l), startNode(t, l)
		ctx, cancel := context.WithTimeout(t.Context(), 5*ttl)
		defer cancel()
		term := testkit.Value(a.Campaign(ctx, ttl))
		time.AfterFunc(ttl, func() { _ = b.Close() })
		if _, err := b.Campaign(t.Context(), ttl); !errors.Is(err, runtime.ErrStopped) {
			t.Fatalf("a campaign of a fold that is closed: %v", err)
		}
		if _, err := a.Campaign(ctx, ttl); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("a campaign past its deadline: %v", err)
		}
		testkit.Receive(t, "the term ends", term.Context().Done())
	})
}

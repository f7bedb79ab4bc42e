package foldtest_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	gatewayv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/gateway/v1"
	gateway "github.com/typedfold/fold/internal/testkit/foldtest/gen/gateway/v1/gatewayv1fold"
	"github.com/typedfold/fold/runtime"
)

// The sleeps in this file are on virtual time.

// holder is a process with a session.
type holder struct {
	t *testing.T
	*foldtest.Process[gateway.NamesTables]
	claims gateway.ClaimReadWriter
	// registered counts the calls of the session's function.
	registered atomic.Int32
}

func withHolders(t *testing.T, test func(t *testing.T, a, b *holder)) {
	synctest.Test(t, func(t *testing.T) {
		shared := foldtest.Shared()
		start := func() *holder {
			h := &holder{t: t, Process: foldtest.Start(t, gateway.Names, shared)}
			h.claims = h.With(testkit.Value(h.StartSession(ttl, func(context.Context, *fold.Session) error {
				h.registered.Add(1)
				return nil
			}))).Claim
			return h
		}
		test(t, start(), start())
	})
}

func claimOf(name string) *gatewayv1.Claim { return &gatewayv1.Claim{Host: name} }

func (h *holder) hold(name string) (context.Context, func()) {
	h.t.Helper()
	held, release, err := h.claims.Hold(h.t.Context(), claimOf(name))
	testkit.Must(h.t, err)
	return held, release
}

func (h *holder) wantRefusal(name string, want error) {
	h.t.Helper()
	if _, _, err := h.claims.Hold(h.t.Context(), claimOf(name)); !errors.Is(err, want) {
		h.t.Errorf("Hold of %s: got %v, want %v", name, err, want)
	}
}

func TestANameHasOneHolderUntilItsRelease(t *testing.T) {
	withHolders(t, func(t *testing.T, a, b *holder) {
		held, release := a.hold("shop")
		a.wantRefusal("shop", fold.ErrTaken)
		b.wantRefusal("shop", fold.ErrTaken)
		testkit.Value(a.claims.Create(t.Context(), claimOf("created")))
		a.wantRefusal("created", fold.ErrTaken)

		time.Sleep(10 * ttl)
		if held.Err() != nil {
			t.Fatalf("the name has ended with %v, want it held", context.Cause(held))
		}
		release()
		release()
		if held.Err() == nil {
			t.Error("the context is live, want it ended by the release")
		}
		b.hold("shop")
	})
}

func TestTheLossOfANameAffectsNoOther(t *testing.T) {
	withHolders(t, func(t *testing.T, a, b *holder) {
		ctx := t.Context()
		contexts := map[string]context.Context{}
		for _, name := range []string{"deleted", "replaced", "edited", "untouched"} {
			contexts[name], _ = a.hold(name)
		}
		testkit.Must(t, b.Tables.Claim.Delete(ctx, gateway.ClaimKey{Host: "deleted"}))
		replaced := testkit.Value(b.claims.Put(ctx, claimOf("replaced")))
		testkit.Value(a.claims.Put(ctx, &gatewayv1.Claim{Host: "edited", Node: "moved"}))
		testkit.Must(t, a.Sync(ctx))
		for name, want := range map[string]error{
			"deleted": runtime.ErrSessionNotHeld, "replaced": runtime.ErrSessionNotHeld,
		} {
			if got := context.Cause(contexts[name]); !errors.Is(got, want) {
				t.Errorf("%s: got the cause %v, want %v", name, got, want)
			}
		}

		time.Sleep(10 * ttl)
		_, isBack, _ := a.Tables.Claim.Get(ctx, gateway.ClaimKey{Host: "deleted"})
		row, _, _ := a.Tables.Claim.GetRow(ctx, replaced.Key())
		if isBack || row.Rev.Seq() != replaced.Seq() || a.registered.Load() != 1 {
			t.Errorf("the deleted row is back: %v; the other's has revision %d; "+
				"the function had %d calls; want false, %d and 1",
				isBack, row.Rev.Seq(), a.registered.Load(), replaced.Seq())
		}

		testkit.Value(a.claims.Create(ctx, claimOf("created"))) // its loss ends the session's own context
		testkit.Must(t, b.Tables.Claim.Delete(ctx, gateway.ClaimKey{Host: "created"}))
		time.Sleep(10 * ttl)
		for _, name := range []string{"edited", "untouched"} {
			if cause := context.Cause(contexts[name]); cause != nil {
				t.Errorf("%s has ended with %v, want it held", name, cause)
			}
		}
	})
}

func TestANameEndsBeforeAnotherCanHaveIt(t *testing.T) {
	withHolders(t, func(t *testing.T, a, b *holder) {
		held, _ := a.hold("shop")
		a.CutOff()
		for began := time.Now(); ; time.Sleep(100 * time.Millisecond) {
			_, _, err := b.claims.Hold(t.Context(), claimOf("shop"))
			if err == nil {
				break
			}
			if !errors.Is(err, fold.ErrTaken) || time.Since(began) > 3*ttl {
				t.Fatalf("got %v after %v, want the name", err, time.Since(began))
			}
		}
		if cause := context.Cause(held); !errors.Is(cause, runtime.ErrSessionNotHeld) {
			t.Errorf("the first holder's context has the cause %v, want ErrSessionNotHeld", cause)
		}

		a.Reconnect()
		time.Sleep(3 * ttl)
		a.wantRefusal("shop", fold.ErrTaken)
		a.hold("another")
	})
}

// The session outlasts the outage, since nobody can count its silence. So only its own node can free the names.
func TestNoNameIsStrandedByAnOutage(t *testing.T) {
	withHolders(t, func(t *testing.T, a, b *holder) {
		for i := range 200 {
			a.hold(fmt.Sprint("n", i))
		}
		a.CutOff()
		b.CutOff()
		time.Sleep(2 * ttl)
		a.Reconnect()
		b.Reconnect()
		time.Sleep(ttl)
		for i := range 200 {
			b.hold(fmt.Sprint("n", i))
		}
	})
}

func TestNoNameIsStrandedByALostReply(t *testing.T) {
	withHolders(t, func(t *testing.T, a, b *holder) {
		a.hold("first")
		foldtest.LoseNextReply(t, a.DB)
		a.wantRefusal("shop", fold.ErrOutcomeUnknown)
		time.Sleep(time.Second)
		b.hold("shop")
	})
}

func TestHoldNeedsASession(t *testing.T) {
	withHolders(t, func(t *testing.T, a, _ *holder) {
		_, _, err := a.Tables.Claim.Hold(t.Context(), claimOf("shop"))
		if hint := fold.Hint(err); !strings.Contains(hint, "db.With(session)") {
			t.Errorf("got %v with the hint %q, want advice to give a session", err, hint)
		}
	})
}

func TestANameThatItsHolderPutsAgainAfterADeleteIsFreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, shared := t.Context(), foldtest.Shared()
		slowly := func(context.Context, fold.Changes) error {
			time.Sleep(20 * time.Millisecond)
			return nil
		}
		a := foldtest.Start(t, gateway.Names, shared, fold.Follow(slowly, gateway.ClaimDesc))
		b := foldtest.Start(t, gateway.Names, shared)
		claims := a.With(testkit.Value(a.StartSession(ttl, nil))).Claim
		held, release, err := claims.Hold(ctx, claimOf("shop"))
		testkit.Must(t, err)
		defer release()

		testkit.Must(t, b.Tables.Claim.Delete(ctx, gateway.ClaimKey{Host: "shop"}))
		_, _ = claims.Put(held, claimOf("shop")) // held ends while the call waits for its node
		time.Sleep(time.Second)
		if _, _, err := b.With(testkit.Value(b.StartSession(ttl, nil))).Claim.Hold(ctx, claimOf("shop")); err != nil {
			t.Errorf("another node's Hold: got %v, want nil", err)
		}
	})
}

func TestASessionsFunctionCannotCreateAHeldRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, isHeld := foldtest.Start(t, gateway.Names, foldtest.Shared()), make(chan struct{})
		created := make(chan error, 1)
		s := testkit.Value(n.StartSession(ttl, func(ctx context.Context, s *fold.Session) error {
			<-isHeld
			_, err := n.With(s).Claim.Create(ctx, claimOf("shop"))
			created <- err
			return nil
		}))
		_, _, err := n.With(s).Claim.Hold(t.Context(), claimOf("shop"))
		testkit.Must(t, err)
		close(isHeld)
		if err := <-created; !errors.Is(err, fold.ErrConflict) {
			t.Errorf("got %v, want a conflict", err)
		}
	})
}

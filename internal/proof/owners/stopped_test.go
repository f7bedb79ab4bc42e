package owners

import (
	"context"
	"errors"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func wantStopped(t *testing.T, what string, err error) {
	t.Helper()
	if !errors.As(err, new(*runtime.StoppedError)) {
		t.Errorf("%s: got %v, want a *StoppedError", what, err)
	}
}

// recreate replaces the log, and returns once the nodes have stopped. They can continue.
func recreate(t *testing.T, l *kvtest.Log, nodes ...*node) {
	t.Helper()
	l.Recreate()
	time.Sleep(time.Minute)
	synctest.Wait()
	for _, n := range nodes {
		if !n.Status().Resumable {
			t.Fatalf("the fold does not wait for an operator: %v", n.Err())
		}
	}
}

func TestCallsOnAStoppedFoldFailAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		control, tunnels := newLog("control"), newLog("tunnels")
		candidate, edge := startNode(t, control), startNode(t, tunnels)
		testkit.Must(t, candidate.write(nil))
		testkit.Value(ownedv1fold.NewTunnelWriter(tunnels).Put(t.Context(), tunnel("a", 0)))
		synctest.Wait()
		recreate(t, control, candidate)
		recreate(t, tunnels, edge)

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		began := time.Now()
		_, err := candidate.Campaign(ctx, ttl)
		wantStopped(t, "Campaign", err)
		_, err = edge.OpenSession(ctx, ttl, nil)
		wantStopped(t, "OpenSession", err)
		if took, written := time.Since(began), control.Bounds().Last; took > 0 || written > 0 {
			t.Errorf("the calls took %v, and wrote %d messages", took, written)
		}
	})
}

// The folds notice the new bucket only after the standby has found it vacant.
func TestTermAndCampaignEndWhenTheFoldStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("control")
		leader, standby := startNode(t, l), startNode(t, l)
		term := testkit.Value(leader.Campaign(t.Context(), 10*time.Minute))
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		ended := make(chan error)
		go func() {
			_, err := standby.Campaign(ctx, ttl)
			ended <- err
		}()
		synctest.Wait()
		l.Inject(kvtest.Fault{At: kvtest.PointOpen, Times: 2, Delay: ttl})
		recreate(t, l, leader, standby)
		wantStopped(t, "the term's context", context.Cause(term.Context()))
		wantStopped(t, "the standby", testkit.Receive(t, "the campaign ends", ended))
		if written := l.Bounds().Last; written > 0 {
			t.Errorf("%d messages were written to the new bucket", written)
		}
	})
}

func TestLeadContinuesWithTheFold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("control")
		n, won := startNode(t, l), make(chan *runtime.Term, 2)
		go func() {
			_ = n.Lead(t.Context(), ttl, func(_ context.Context, term *runtime.Term) error { // it ends with the test
				won <- term
				return nil
			})
		}()
		wantWin(t, won, time.Second)
		old := testkit.Value(l.Info(t.Context()))
		recreate(t, l, n)
		wantNoWin(t, won, time.Hour)

		permit := repair.Permit{FromLog: old.Created.UnixNano(), FromRevision: n.Cursor().Revision(), ToLog: testkit.Value(l.Info(t.Context())).Created.UnixNano()}
		testkit.Must(t, permit.Write(n.storePath))
		testkit.Must(t, n.write(wantWin(t, won, time.Minute)))
	})
}

func TestCampaignInAHookFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, results := newLog("control"), make(chan error, 2)
		var f *runtime.Fold
		builder := runtime.NewBuilder(l, testkit.Value(logstore.Open(filepath.Join(t.TempDir(), "fold"), logstore.Options{})), runtime.Options{Logger: testkit.Logger(t, "the node")})
		apply := func(ctx context.Context, _ []runtime.Event[ownedv1fold.PolicyKey, *ownedv1.Policy]) error {
			ctx, cancel := context.WithTimeout(ctx, ttl)
			defer cancel()
			_, err := f.Campaign(ctx, ttl)
			results <- err
			results <- f.Lead(ctx, ttl, func(context.Context, *runtime.Term) error { return nil })
			return nil
		}
		testkit.Value(ownedv1fold.RegisterPolicy(builder, runtime.WithHooks(runtime.Hooks[ownedv1fold.PolicyKey, *ownedv1.Policy]{Apply: apply})))
		f = testkit.Value(builder.Start(t.Context()))
		defer func() { testkit.Must(t, f.Close()) }()
		row := testkit.Value(ownedv1fold.NewPolicyWriter(l).Put(t.Context(), &ownedv1.Policy{Id: "p"}))
		for range 2 {
			if err := testkit.Receive(t, "the call returns", results); !errors.Is(err, runtime.ErrInHook) || runtime.Hint(err) == "" {
				t.Errorf("got %v, want ErrInHook and its hint", err)
			}
		}
		if last := l.Bounds().Last; last != row.Seq() {
			t.Errorf("the log is at revision %d, and was at %d", last, row.Seq())
		}
	})
}

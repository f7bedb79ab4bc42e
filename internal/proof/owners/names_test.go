package owners

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// claimant is a started session that creates its rows, as the guide shows.
type claimant struct {
	*runtime.Session
	ownedv1fold.TunnelWriter
	calls   atomic.Int32
	serving atomic.Pointer[context.Context] // of the last call that succeeded
}

func (n *node) claim(name string, rows int, ttl time.Duration) *claimant {
	c := new(claimant)
	c.Session = testkit.Value(n.StartSession(ttl, func(ctx context.Context, s *runtime.Session) error {
		c.calls.Add(1)
		if c.serves() {
			n.t.Error("the context of the previous call has not ended")
		}
		for i := range rows {
			if _, err := ownedv1fold.NewTunnelWriter(n.bucket, s).Create(ctx, tunnel(name, i)); err != nil {
				return err
			}
		}
		c.serving.Store(&ctx)
		return nil
	}))
	c.TunnelWriter = ownedv1fold.NewTunnelWriter(n.bucket, c.Session)
	synctest.Wait()
	return c
}

func (c *claimant) serves() bool {
	ctx := c.serving.Load()
	return ctx != nil && (*ctx).Err() == nil
}

func wantMatch(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}

func tunnelKey(id string) ownedv1fold.TunnelKey { return ownedv1fold.TunnelKey{ID: id} }

func TestStartSessionWithoutNATS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 3)
		n := nodes[2]
		n.down.Store(true)
		testkit.Must(t, n.claim("never", 1, ttl).Close(t.Context()))
		a := n.claim("a", 2, ttl)
		wantMatch(t, context.Cause(a.Context()), errDown)
		_, err := a.Put(t.Context(), tunnel("refused", 0))
		wantMatch(t, err, runtime.ErrSessionNotHeld)

		heartbeatsOf(t, l).Inject(kvtest.Fault{At: kvtest.PointWrite, AnswerLost: true, Times: 20})
		time.AfterFunc(time.Second, func() { n.down.Store(false) })
		testkit.Value(a.Put(t.Context(), tunnel("waited", 0)))
		n.wantRows(3*ttl, 3)
		if !a.serves() || a.calls.Load() != 1 {
			t.Errorf("serves: %v, after %d calls", a.serves(), a.calls.Load())
		}
	})
}

func TestStartSessionOutlastsARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 1)
		testkit.Value(runtime.Fence(t.Context(), l, "by-hand"))
		a := nodes[0].claim("a", 1, ttl)
		time.Sleep(time.Minute)
		wantRefusal(t, context.Cause(a.Context()), "Fence")
		_, err := a.Put(t.Context(), tunnel("b", 0))
		wantRefusal(t, err, "Fence")
		if side := nodes[0].Status().Side; len(side) != 1 || !strings.Contains(side[0].Error, "fencing token") {
			t.Errorf("the status has %+v", side)
		}
		testkit.Value(runtime.Fence(t.Context(), l, ""))
		nodes[0].wantRows(time.Minute, 1)
		if side := nodes[0].Status().Side; len(side) != 0 {
			t.Errorf("the status still has %+v", side)
		}
	})
}

func TestNameHasOneServer(t *testing.T) {
	for _, ttl := range []time.Duration{3 * time.Second, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			_, nodes := fleet(t, 4)
			a, b := nodes[2].claim("a", 1, ttl), nodes[3].claim("a", 1, ttl)
			time.Sleep(5 * ttl)
			_, err := b.Create(t.Context(), tunnel("a", 0))
			if !errors.Is(err, runtime.ErrTaken) || !errors.As(err, new(*runtime.ExistsError)) || !strings.Contains(err.Error(), a.ID()) {
				t.Fatalf("got %v, want an error that names the owner", err)
			}
			held := a.Context()
			testkit.Must(t, held.Err())
			nodes[2].down.Store(true)
			testkit.EventuallyWithin(t, ttl, "the owner stops", func() bool { return !a.serves() })
			wantMatch(t, context.Cause(held), runtime.ErrSessionNotHeld)
			if row, _, _ := nodes[0].tunnels.Get(t.Context(), tunnelKey("a0")); row.GetSession() != a.ID() {
				t.Fatal("the row went before the context ended")
			}
			testkit.EventuallyWithin(t, ttl/10+3*time.Second, "the standby serves", b.serves)

			nodes[2].down.Store(false)
			time.Sleep(5 * ttl)
			if a.serves() {
				t.Fatal("both serve")
			}
			nodes[3].before.Store(new(func(op, _ string) {
				if op == "delete" && b.serves() {
					t.Error("Close frees the name while it is served")
				}
			}))
			testkit.Must(t, b.Close(t.Context()))
			wantMatch(t, context.Cause(b.Context()), runtime.ErrSessionClosed)
			testkit.EventuallyWithin(t, time.Second, "the first serves again", a.serves)
		})
	}
}

func TestNameIsServedAfterAHarmlessOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, nodes := fleet(t, 1)
		a := nodes[0].claim("a", 3, ttl)
		id := a.ID()
		nodes[0].down.Store(true)
		testkit.EventuallyWithin(t, ttl, "it stops", func() bool { return !a.serves() })
		nodes[0].down.Store(false)
		nodes[0].wantRows(3*ttl, 3)
		if !a.serves() || a.ID() != id || a.calls.Load() != 2 {
			t.Errorf("serves: %v, after %d calls, with ID %s after %s", a.serves(), a.calls.Load(), a.ID(), id)
		}
	})
}

func TestOverwrittenNameIsNotServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, nodes := fleet(t, 2)
		a, thief := nodes[0].claim("a", 1, ttl), nodes[1].own("a", 1, ttl)
		testkit.EventuallyWithin(t, time.Second, "it stops", func() bool { return !a.serves() })
		testkit.Must(t, thief.Close(t.Context()))
		testkit.EventuallyWithin(t, time.Second, "it serves again", a.serves)
	})
}

func TestRegisterIsRepeatable(t *testing.T) {
	for _, fault := range []kvtest.Fault{{Fail: true}, {AnswerLost: true}} {
		synctest.Test(t, func(t *testing.T) {
			l, nodes := fleet(t, 1)
			fault.At, fault.Skip = kvtest.PointWrite, 2
			l.Inject(fault)
			a := nodes[0].claim("a", 5, ttl)
			nodes[0].wantRows(ttl, 5)
			if !a.serves() || a.calls.Load() != 2 {
				t.Errorf("serves: %v, after %d calls", a.serves(), a.calls.Load())
			}
			_, err := a.Create(*a.serving.Load(), tunnel("a", 0))
			if !errors.Is(err, kv.ErrKeyExists) || errors.Is(err, runtime.ErrTaken) {
				t.Errorf("a second Create: %v", err)
			}
		})
	}
}

func TestRegisterCreatesARowOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 1)
		results := make(chan error, 2)
		testkit.Value(nodes[0].StartSession(ttl, func(ctx context.Context, s *runtime.Session) error {
			for range 2 {
				_, err := ownedv1fold.NewTunnelWriter(l, s).Create(ctx, tunnel("a", 0))
				results <- err
			}
			return nil
		}))
		synctest.Wait()
		if len(results) != 2 {
			t.Fatal("register has not run")
		}
		testkit.Must(t, testkit.Receive(t, "a result", results))
		wantMatch(t, testkit.Receive(t, "a result", results), kv.ErrKeyExists)
	})
}

func TestCreateReplacesRowsOfAnEarlierID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 1)
		a := nodes[0].own("a", 0, ttl)
		old := a.ID()
		for i := range 3 {
			testkit.Value(a.Create(t.Context(), tunnel("a", i)))
		}
		heartbeatsOf(t, l).Recreate()
		testkit.EventuallyWithin(t, ttl, "a new ID", func() bool { return a.ID() != old })
		nodes[0].wantRows(0, 3)
		testkit.Value(a.Create(t.Context(), tunnel("a", 0)))
		batch := runtime.NewBatch(nodes[0].bucket)
		for i := 1; i < 4; i++ {
			a.CreateIn(batch, tunnel("a", i))
		}
		l.Inject(kvtest.Fault{At: kvtest.PointWrite, Skip: 1, Do: func(l *kvtest.Log) { l.Remove("tunnel.a2") }}) // as a cleaner does
		testkit.Must(t, batch.Commit(t.Context()))
		nodes[0].wantRows(3*ttl, 4)
	})
}

func TestDeleteInObeysTheOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 1)
		n := nodes[0]
		a, _ := n.own("a", 3, ttl), n.own("a", 1, ttl)
		testkit.Value(ownedv1fold.NewTunnelWriter(l).Put(t.Context(), &ownedv1.Tunnel{Id: "static"}))
		deletes := func(ids ...string) *runtime.Batch {
			batch := runtime.NewBatch(n.bucket)
			for _, id := range ids {
				a.DeleteIn(batch, tunnelKey(id))
			}
			return batch
		}
		batch := deletes("a0", "a1", "static", "absent")
		a.PutIn(batch, tunnel("new", 0))
		testkit.Must(t, batch.Commit(t.Context()))
		n.wantRows(ttl, 4)
		for id, stored := range map[string]bool{"a0": false, "a1": true, "static": false, "new0": true} {
			rev, ok := a.RevIn(batch, tunnelKey(id))
			if ok != stored || ok && rev.Seq() != testkit.Value(l.Entry(t.Context(), "tunnel."+id)).Version.Seq() {
				t.Errorf("RevIn of %s: %v, %v", id, rev, ok)
			}
		}

		batch = deletes("static", "a2")
		a.CreateIn(batch, tunnel("a", 0))
		err := batch.Commit(t.Context())
		if failed, ok := errors.AsType[*runtime.BatchError](err); !ok || failed.Index != 2 || !errors.Is(err, runtime.ErrTaken) {
			t.Errorf("got %v, want ErrTaken for operation 2", err)
		}
		testkit.Must(t, deletes("a0").Commit(t.Context()))
		batch = deletes("a0")
		batch.Match(runtime.Seq(1))
		if err := batch.Commit(t.Context()); !errors.As(err, new(*runtime.MatchError)) {
			t.Errorf("got %v, want a *MatchError", err)
		}
		n.wantRows(ttl, 4)
	})
}

// lateAck is a bucket that returns a second after it has stored a create.
type lateAck struct{ *kvtest.Log }

func (b lateAck) Create(ctx context.Context, key string, value []byte, o kv.PutOptions) (kv.Version, error) {
	defer time.Sleep(time.Second)
	return b.Log.Create(ctx, key, value, o)
}

func TestConcurrentCreatesInRegisterHaveOneWinner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 1)
		results := make(chan error, 2)
		testkit.Value(nodes[0].StartSession(ttl, func(ctx context.Context, s *runtime.Session) error {
			create := func(b kv.Bucket) {
				_, err := ownedv1fold.NewTunnelWriter(b, s).Create(ctx, tunnel("a", 0))
				results <- err
			}
			time.AfterFunc(time.Second/2, func() { create(l) })
			create(lateAck{l})
			return nil
		}))
		time.Sleep(ttl)
		if len(results) != 2 {
			t.Fatal("register has not run")
		}
		wantMatch(t, testkit.Receive(t, "a result", results), kv.ErrKeyExists)
		testkit.Must(t, testkit.Receive(t, "a result", results))
	})
}

func TestStandbyRetriesAFailedTakeoverSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 2)
		a, b := nodes[0].claim("a", 1, time.Minute), nodes[1].claim("a", 1, time.Minute)
		time.Sleep(3 * time.Minute)
		if s := nodes[1].Status().Sessions; s.Failing != 0 {
			t.Errorf("a standby has the status %+v", s)
		}
		testkit.Must(t, a.Close(t.Context()))
		l.Inject(kvtest.Fault{At: kvtest.PointWrite, Fail: true})
		testkit.EventuallyWithin(t, time.Second, "the failure is reported", func() bool { return nodes[1].Status().Sessions.Failing == 1 })
		testkit.EventuallyWithin(t, 2*time.Second, "the standby serves", b.serves)
	})
}

package owners

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func TestStoppedFoldFreesItsNamesInTheNewBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 1)
		testkit.Value(ownedv1fold.NewTunnelWriter(l).Put(t.Context(), tunnel("plain", 0)))
		a := nodes[0].claim("a", 1, ttl)
		time.Sleep(ttl)
		recreate(t, l, nodes[0])
		testkit.Value(a.Put(t.Context(), tunnel("a", 0)))
		b := startNode(t, l).claim("a", 1, ttl)
		testkit.EventuallyWithin(t, 3*ttl, "only the healthy node serves", func() bool { return b.serves() && !a.serves() })
	})
}

func TestNameIsNotServedWhileTheBucketIsMissing(t *testing.T) {
	for _, noticedAt := range []kvtest.Point{kvtest.PointOpen, kvtest.PointRead} {
		synctest.Test(t, func(t *testing.T) {
			l, nodes := fleet(t, 1)
			a := nodes[0].claim("a", 1, ttl)
			id, limit := a.ID(), 6*ttl
			for _, at := range []kvtest.Point{noticedAt, kvtest.PointInfo} {
				l.Inject(kvtest.Fault{At: at, Times: 1 << 30, Err: kv.ErrBucketNotFound})
			}
			if noticedAt == kvtest.PointOpen {
				l.LoseWatches()
				limit = time.Second
			}
			testkit.EventuallyWithin(t, limit, "it stops", func() bool { return !a.serves() })
			time.Sleep(3 * ttl)
			wantMatch(t, context.Cause(a.Context()), kv.ErrBucketNotFound)
			l.ClearFaults()
			testkit.EventuallyWithin(t, ttl, "it serves with the same ID", func() bool { return a.serves() && a.ID() == id })
		})
	}
}

// outage cuts the node off for longer than its sessions are held.
func (n *node) outage() {
	n.down.Store(true)
	time.Sleep(ttl)
	n.down.Store(false)
	time.Sleep(ttl)
}

func TestRepeatedCreateWritesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 1)
		a := nodes[0].claim("a", 3, ttl)
		changed := tunnel("a", 1)
		changed.Node = "changed"
		testkit.Value(a.Put(t.Context(), changed))
		for _, want := range []int{1, 0} {
			before := l.Calls(kvtest.PointWrite)
			nodes[0].outage()
			if writes := l.Calls(kvtest.PointWrite) - before; writes != want || !a.serves() {
				t.Errorf("%d writes, want %d; serves: %v", writes, want, a.serves())
			}
		}

		l.Inject(kvtest.Fault{At: kvtest.PointWrite, Err: kv.ErrOutcomeUnknown})
		wantMatch(t, a.Delete(t.Context(), tunnelKey("a0")), kv.ErrOutcomeUnknown)
		before := l.Bounds().Last
		nodes[0].outage()
		if testkit.Value(l.Entry(t.Context(), "tunnel.a0")).Version.Seq() <= before {
			t.Error("the delete in flight can still remove the row")
		}
	})
}

func TestRepeatedBatchKeepsItsRevisions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 1)
		results := make(chan [2]uint64, 100)
		testkit.Value(nodes[0].StartSession(ttl, func(ctx context.Context, s *runtime.Session) error {
			w, batch := ownedv1fold.NewTunnelWriter(l, s), runtime.NewBatch(l)
			w.CreateIn(batch, tunnel("a", 0))
			w.CreateIn(batch, tunnel("a", 1))
			err := batch.Commit(ctx)
			first, _ := w.RevIn(batch, tunnelKey("a0"))
			results <- [2]uint64{first.Seq(), batch.Revision().Seq()}
			return err
		}))
		synctest.Wait()
		nodes[0].outage()
		if len(results) != 2 {
			t.Fatalf("%d calls, want 2", len(results))
		}
		if first, second := testkit.Receive(t, "a result", results), testkit.Receive(t, "a result", results); first != second {
			t.Errorf("revisions %v, then %v", first, second)
		}
	})
}

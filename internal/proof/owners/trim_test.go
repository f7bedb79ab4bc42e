package owners

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/natskv"
)

func (l link) Trimmer() trim.Log { return trim.LogOf(l.fullBucket) }

// noRoutineAudits leaves only the urgent ones within a test's time.
func noRoutineAudits() (o runtime.Options) {
	o.Repair.AuditEvery, o.Repair.Mode = 100_000*time.Hour, runtime.RepairContinue
	return o
}

func TestSmallRegistryKeepsItsMarkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 3)
		reader := startNode(t, l, noRoutineAudits())
		l.Remove("other.key")
		long := nodes[0].own("stays", 10, ttl)
		nodes[2].own("dies", 300, ttl)
		nodes[2].down.Store(true)
		for round := range 3 {
			testkit.Must(t, nodes[1].own(fmt.Sprint("closes", round, "-"), 200, ttl).Close(t.Context()))
			for i := range 100 {
				row := tunnel("deleted", 100*round+i)
				testkit.Value(long.Put(t.Context(), row))
				synctest.Wait()
				testkit.Must(t, long.Delete(t.Context(), ownedv1fold.TunnelKey{ID: row.GetId()}))
			}
			time.Sleep(20 * time.Second)
		}
		reader.wantRows(time.Minute, 10)
		if got := testkit.Value(l.Info(t.Context())).Messages; got != 10+1200+1 {
			t.Errorf("%d messages for 10 rows", got)
		}
		testkit.Value(l.Entry(t.Context(), "other.key"))
		testkit.Value(long.Create(t.Context(), tunnel("deleted", 0)))
		if s := reader.Status(); s.Audit != nil {
			t.Errorf("a node that kept up has audited: %+v", s.Audit)
		}
	})
}

func TestOldMarkersGoAndLeaveNoAuditPending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := fleet(t, 1)
		reader := startNode(t, l, noRoutineAudits())
		synctest.Wait()
		for i := range 10_300 {
			l.Remove(fmt.Sprint("tunnel.a", i))
		}
		reader.wantRows(59*time.Minute, 0)
		if got := testkit.Value(l.Info(t.Context())).Messages; got != 10_300 {
			t.Fatalf("%d markers are left within the hour", got)
		}
		reader.wantRows(2*time.Minute, 0)
		if s := reader.Status(); s.Owed != "" || testkit.Value(l.Info(t.Context())).Messages != 10_000 {
			t.Fatalf("pending audit %v, log %+v", s.Owed, l.Bounds())
		}
	})
}

// stalling is a bucket whose watches can stop reading, without any error.
type stalling struct {
	fullBucket
	stalled *atomic.Bool
}

func (s stalling) Trimmer() trim.Log { return trim.LogOf(s.fullBucket) }

type stallingWatch struct {
	kv.Watch
	stalled *atomic.Bool
}

func (s stalling) Open(ctx context.Context, req kv.OpenRequest) (kv.Watch, error) {
	w, err := s.fullBucket.Open(ctx, req)
	return stallingWatch{w, s.stalled}, err
}

func (w stallingWatch) Next(ctx context.Context, into kv.Delivery, limit, maxBytes int) (kv.Delivery, error) {
	for w.stalled.Load() && ctx.Err() == nil {
		time.Sleep(time.Second)
	}
	return w.Watch.Next(ctx, into, limit, maxBytes)
}

func TestNodeThatMissedMarkersBecomesEqual(t *testing.T) {
	for name, c := range map[string]struct {
		scope  kv.Scope
		limits kvtest.Limits
	}{
		"all keys": {},
		"scoped":   {scope: testkit.Value(kv.Prefixes("tunnel.a"))},
		"TTLs":     {limits: kvtest.Limits{AllowTTL: true}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, nodes := fleet(t, 2)
				l.SetLimits(c.limits)
				o, stalled := noRoutineAudits(), new(atomic.Bool)
				o.Scope = c.scope
				away := startNode(t, stalling{l, stalled}, o)
				stays, goes := nodes[0].own("a-stays", 1, ttl), nodes[0].own("a-goes", 300, ttl)
				away.wantRows(time.Second, 301)
				stalled.Store(true)
				testkit.Value(stays.Put(t.Context(), tunnel("a-stays", 1))) // ends the read that is waiting
				synctest.Wait()
				testkit.Must(t, goes.Close(t.Context()))
				away.wantRows(8*time.Second, 302)
				removeEarly(t, l)
				stalled.Store(false)
				testkit.Must(t, away.WaitApplied(testkit.Context(t), runtime.Seq(testkit.Value(l.Info(t.Context())).Last)))
				if got := away.rows(); got != 2 {
					t.Errorf("%d rows after WaitApplied, want 2", got)
				}
				away.wantRows(30*time.Second, 2)
				if s := away.Status(); s.Owed != "" && !c.limits.AllowTTL {
					t.Errorf("pending audit %v", s.Owed)
				}
			})
		})
	}
}

func TestRemoveTakesOnlyWhatWasSeen(t *testing.T) {
	t.Parallel()
	ctx := testkit.Context(t)
	for _, b := range []kv.Bucket{newLog("tunnels"), openBucket(t, natstest.New(t).URL(), "tunnels", natskv.BucketConfig{History: 3})} {
		log := trim.LogOf(b)
		deleted := func() trim.Message {
			testkit.Value(b.Delete(ctx, "k", kv.DeleteOptions{}))
			return trim.MessageOf(new(testkit.Value(b.Entry(ctx, "k")).Update))
		}
		old := deleted()
		at := testkit.Value(b.Create(ctx, "k", []byte("v"), kv.PutOptions{}))
		testkit.Must(t, log.Remove(ctx, "k", old))
		testkit.Must(t, log.Remove(ctx, "k", trim.Message{Revision: at.Seq(), UnixNano: 1})) // of another log
		testkit.Must(t, log.Mark(ctx, "k"))
		testkit.Value(b.Get(ctx, "k"))
		testkit.Must(t, log.Remove(ctx, "k", deleted()))
		if left := testkit.Value(b.Info(ctx)).Messages; left != 0 {
			t.Errorf("%T: %d messages are left", b, left)
		}
		testkit.Value(b.Create(ctx, "k", []byte("v"), kv.PutOptions{}))
	}
}

// A marker is larger than these rows, so none of them can be deleted in the usual way.
func TestBucketFullOfDeadRows(t *testing.T) {
	onVirtualServer(t, func(t *testing.T, s *virtualServer) {
		ctx := testkit.Context(t)
		b := s.open("tunnels", natskv.BucketConfig{MaxBytes: 2 << 10})
		dying := startNode(t, b)
		o := dying.own("a", 0, sessionTTL)
		rows := 0
		for ; ; rows++ {
			_, err := o.Put(ctx, tunnel("a", rows))
			if b.Trimmer().IsFull(err) {
				break
			}
			testkit.Must(t, err)
		}
		n := startNode(t, s.open("tunnels", natskv.BucketConfig{}), noRoutineAudits())
		testkit.Eventually(t, "the rows arrive", func() bool { return n.rows() == rows })
		dying.down.Store(true)
		testkit.Eventually(t, "the rows go", func() bool { return n.rows() == 0 })
	})
}

// The purge leaves the mirror as it is after an outage in which a marker came and went.
func TestMirrorThatMissedAMarker(t *testing.T) {
	onVirtualServer(t, func(t *testing.T, s *virtualServer) {
		ctx := testkit.Context(t)
		origin := s.open("hub", natskv.BucketConfig{})
		testkit.Value(origin.Heartbeats(ctx, true))
		js := s.jetStream()
		testkit.Value(js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "tunnels", Mirror: &jetstream.StreamSource{Name: "hub"}}))
		mirror := testkit.Value(natskv.Bind(ctx, js, "tunnels", natskv.BucketConfig{}))
		first := startNode(t, mirror)
		first.own("a", 2, 10*time.Minute)
		testkit.Eventually(t, "the rows arrive", func() bool { return first.rows() == 2 })
		row := testkit.Value(origin.Entry(ctx, "tunnel.a0"))
		testkit.Must(t, origin.Trimmer().Remove(ctx, row.Key, trim.MessageOf(&row.Update)))
		first.down.Store(true)
		second := startNode(t, mirror)
		testkit.Must(t, second.WaitHydrated(ctx))
		testkit.Eventually(t, "the row goes", func() bool { return second.rows() == 1 })
	})
}

package owners

import (
	"context"
	"log/slog"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/fold/sessions"
	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/internal/testkit"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// ownerNodes start a node whose fold shows the rows, and two whose folds don't.
var ownerNodes = map[string]func(*testing.T, *kvtest.Log) *node{
	"plain": func(t *testing.T, l *kvtest.Log) *node { return startNode(t, l) },
	"scoped": func(t *testing.T, l *kvtest.Log) *node {
		return startNode(t, l, runtime.Options{Scope: testkit.Value(kv.Prefixes("tunnel.z"))})
	},
	"blocked": func(t *testing.T, l *kvtest.Log) *node {
		n := &node{t: t, faults: new(faults)}
		n.bucket = link{l, n.faults}
		store := testkit.Value(logstore.Open(filepath.Join(t.TempDir(), "fold"), logstore.Options{}))
		builder := runtime.NewBuilder(n.bucket, store, runtime.Options{KeepRetrying: true, Logger: slog.New(slog.DiscardHandler)})
		apply := func(context.Context, []ownedv1fold.TunnelEvent) error {
			<-t.Context().Done()
			return nil
		}
		testkit.Value(ownedv1fold.RegisterTunnel(builder, runtime.WithHooks(runtime.Hooks[ownedv1fold.TunnelKey, *ownedv1.Tunnel]{Apply: apply})))
		n.Fold = testkit.Value(builder.Start(t.Context()))
		t.Cleanup(func() { testkit.Must(t, n.Close()) })
		synctest.Wait()
		return n
	},
}

func eachOwnerNode(t *testing.T, f func(t *testing.T, l *kvtest.Log, cleaner, n *node)) {
	for name, start := range ownerNodes {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, nodes := fleet(t, 2)
				f(t, l, nodes[0], start(t, l))
			})
		})
	}
}

func (o *owner) wantRestores(t *testing.T, want int32) {
	t.Helper()
	if got := o.restored.Load(); got != want {
		t.Fatalf("%d restores, want %d", got, want)
	}
}

func TestTwinStartsAndStops(t *testing.T) {
	for _, rows := range []int{1, 50} {
		eachOwnerNode(t, func(t *testing.T, _ *kvtest.Log, other, n *node) {
			first, twin := n.own("a", rows, ttl), other.own("a", 1, ttl)
			other.wantRows(5*ttl, rows)
			first.wantRestores(t, 0)
			twin.wantRestores(t, 0)
			testkit.Must(t, twin.Close(t.Context()))
			other.wantRows(2*ttl, rows)
			first.wantRestores(t, 1)
		})
	}
}

func TestLateWriteOfAnEarlierID(t *testing.T) {
	eachOwnerNode(t, func(t *testing.T, l *kvtest.Log, other, n *node) {
		a := n.own("a", 1, ttl)
		late := testkit.Value(l.Get(t.Context(), "tunnel.a0"))
		n.down.Store(true)
		other.wantRows(2*ttl, 0)
		n.down.Store(false)
		other.wantRows(ttl, 1)
		testkit.Value(l.Put(t.Context(), late.Key, late.Value, kv.PutOptions{}))
		other.wantRows(3*ttl, 1)
		a.wantRestores(t, 2)
	})
}

func TestRowVanishesWithoutAMarker(t *testing.T) {
	eachOwnerNode(t, func(t *testing.T, l *kvtest.Log, _, n *node) {
		a := n.own("a", 1, ttl)
		time.Sleep(ttl)
		l.RemoveMessage(l.Bounds().Last)
		time.Sleep(6 * ttl)
		a.wantRestores(t, 1)
	})
}

func TestOwnDeletesAreNoLoss(t *testing.T) {
	eachOwnerNode(t, func(t *testing.T, l *kvtest.Log, other, n *node) {
		a := n.own("a", 5, ttl)
		testkit.Must(t, a.Delete(t.Context(), tunnelKey("a0")))
		testkit.Must(t, a.Delete(t.Context(), tunnelKey("a1"), runtime.At(testkit.Value(a.Put(t.Context(), tunnel("a", 1))))))
		l.Inject(kvtest.Fault{At: kvtest.PointWrite, AnswerLost: true, Times: 2})
		wantMatch(t, a.Delete(t.Context(), tunnelKey("a2")), runtime.ErrOutcomeUnknown)
		batch := runtime.NewBatch(n.bucket)
		a.DeleteIn(batch, tunnelKey("a3"))
		wantMatch(t, batch.Commit(t.Context()), runtime.ErrOutcomeUnknown)
		other.wantRows(6*ttl, 1)
	})
}

func TestIdleOwnerHardlyReads(t *testing.T) {
	eachOwnerNode(t, func(t *testing.T, _ *kvtest.Log, _, n *node) {
		n.own("a", 100, ttl)
		time.Sleep(3 * ttl)
		var reads atomic.Int32
		n.before.Store(new(func(op, key string) {
			if op == "entry" && (strings.HasPrefix(key, "tunnel.") || strings.HasPrefix(key, "session.")) {
				reads.Add(1)
			}
		}))
		time.Sleep(12 * ttl)
		if got := reads.Load(); got > 4 {
			t.Errorf("%d reads in 12 TTLs", got)
		}
	})
}

func TestDeletedNameEndsTheContextWithoutRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 1)
		s := testkit.Value(nodes[0].OpenSession(t.Context(), ttl, nil))
		held := s.Context()
		testkit.Value(ownedv1fold.NewTunnelWriter(l, s).Create(t.Context(), tunnel("a", 0)))
		l.Remove("tunnel.a0")
		nodes[0].wantRows(ttl, 0)
		wantMatch(t, context.Cause(held), runtime.ErrSessionNotHeld)
		testkit.Must(t, s.Context().Err())
	})
}

// noFold is a sessions.Local that shows no row.
type noFold struct{}

func (noFold) Barred(context.Context, condition.Duty) error { return nil }

func (noFold) Cursor(time.Duration) (uint64, bool) { return 0, false }
func (noFold) Version(string) (kv.Version, bool)   { return kv.Version{}, false }

func TestExpiredRowIsNoLoss(t *testing.T) {
	for goneAfter, want := range map[time.Duration]int32{ttl: 1, time.Minute: 0} {
		synctest.Test(t, func(t *testing.T) {
			l := newLog("tunnels")
			tables := &sessions.Tables{
				Bucket: l, Delete: l.Delete, Local: noFold{}, OwnerOf: func(u *kv.Update) string { return string(u.Value) },
				Log: slog.New(slog.DiscardHandler), Tasks: new(task.Group),
			}
			var calls atomic.Int32
			s := testkit.Value(sessions.NewSession(tables, ttl, func(context.Context) error {
				calls.Add(1)
				return nil
			}))
			testkit.Must(t, s.Open(t.Context()))
			put := kv.BatchOp{Kind: kv.BatchPut, Key: "a", Value: []byte(s.ID()), Put: kv.PutOptions{TTL: time.Minute}}
			store := func(ctx context.Context, ops []kv.BatchOp) (kv.Version, error) {
				return l.Put(ctx, ops[0].Key, ops[0].Value, kv.PutOptions{})
			}
			testkit.Value(sessions.Write(t.Context(), []sessions.Op{{BatchOp: put, Session: s}}, store))
			time.Sleep(goneAfter)
			l.AgeOut("a", false)
			time.Sleep(3 * ttl)
			testkit.Must(t, s.Close(t.Context()))
			if got := calls.Load(); got != want {
				t.Errorf("%d calls for a row that went after %v, want %d", got, goneAfter, want)
			}
		})
	}
}

func TestSessionsOfANodeShareItsReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ttl = 3 * time.Second
		l, _ := fleet(t, 2)
		n := ownerNodes["scoped"](t, l)
		for _, name := range []string{"a", "b", "c", "d"} {
			n.own(name, 100, ttl)
		}
		var reads atomic.Int32
		n.before.Store(new(func(op, key string) {
			if op == "entry" && strings.HasPrefix(key, "tunnel.") {
				reads.Add(1)
			}
		}))
		time.Sleep(ttl / 2)
		if got := reads.Load(); got == 0 || got > 150 {
			t.Errorf("%d reads in the first poll, want at most 50 for each second of the TTL", got)
		}
	})
}

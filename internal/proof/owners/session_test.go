package owners

import (
	"context"
	"errors"
	"fmt"
	"strings"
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

// fleet starts nodes one after another, so that the first two are the cleaners.
func fleet(t *testing.T, size int) (*kvtest.Log, []*node) {
	l := newLog("tunnels")
	heartbeatsOf(t, l)
	var nodes []*node
	for range size {
		nodes = append(nodes, startNode(t, l))
		time.Sleep(time.Second)
	}
	return l, nodes
}

func (n *node) wantRows(after time.Duration, want int) {
	n.t.Helper()
	time.Sleep(after)
	synctest.Wait()
	if got := n.rows(); got != want {
		n.t.Fatalf("%d rows after %v, want %d", got, after, want)
	}
}

func TestRowsGoWithTheirOwner(t *testing.T) {
	for name, dead := range map[string][]int{"a standby": {2}, "the first cleaner": {0}, "the second cleaner": {1}, "both cleaners": {0, 1}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, nodes := fleet(t, 4)
				reader := nodes[3]
				nodes[dead[0]].own("a", 1000, ttl)
				testkit.Value(ownedv1fold.NewTunnelWriter(l).Put(t.Context(), &ownedv1.Tunnel{Id: "static"}))
				testkit.Value(ownedv1fold.NewTunnelWriter(l).Put(t.Context(), &ownedv1.Tunnel{Id: "foreign", Session: "not one of ours"}))
				last := l.Bounds().Last
				reader.wantRows(3*ttl, 1002)
				if now := l.Bounds().Last; now != last {
					t.Fatalf("heartbeats moved the bucket from revision %d to %d", last, now)
				}
				for _, i := range dead {
					nodes[i].down.Store(true)
				}
				reader.wantRows(ttl/2, 1002)
				reader.wantRows(ttl/2+4*time.Second, 2) // leaves a second for real deletes
			})
		})
	}
}

func TestScopedFoldCleansAllRows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("tunnels")
		startNode(t, l, runtime.Options{Scope: testkit.Value(kv.Prefixes("tunnel.z"))})
		a := startNode(t, l)
		a.own("a", 10, ttl)
		a.wantRows(ttl, 10)
		a.down.Store(true)
		a.wantRows(ttl+4*time.Second, 0)
	})
}

func TestCloseDeletesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("tunnels")
		a := startNode(t, l)
		first, second := a.own("a", 100, ttl), a.own("b", 10, ttl)
		batch := runtime.NewBatch(a.bucket)
		first.PutIn(batch, tunnel("batch", 0))
		second.PutIn(batch, tunnel("batch", 1))
		testkit.Must(t, batch.Commit(t.Context()))
		testkit.Value(first.Mutate(t.Context(), ownedv1fold.TunnelKey{ID: "mutated0"}, func(*ownedv1.Tunnel, bool) (*ownedv1.Tunnel, error) {
			return tunnel("mutated", 0), nil
		}))
		l.Inject(kvtest.Fault{At: kvtest.PointWrite, AnswerLost: true})
		if _, err := first.Put(t.Context(), tunnel("unanswered", 0)); !errors.Is(err, runtime.ErrOutcomeUnknown) {
			t.Fatal(err)
		}
		a.wantRows(0, 114)
		testkit.Must(t, first.Close(t.Context()))
		a.wantRows(0, 11)
		if _, err := first.Put(t.Context(), tunnel("a", 0)); !errors.Is(err, runtime.ErrSessionClosed) {
			t.Fatalf("a write after Close: %v", err)
		}
		testkit.Must(t, a.Close())
		if left := l.Truth(kv.AllKeys(), l.Bounds().Last); len(left) != 0 {
			t.Fatalf("%d rows after the fold was closed", len(left))
		}
	})
}

func TestOutageDeletesNothing(t *testing.T) {
	type fault func(*node) (end func())
	var down fault = func(n *node) func() {
		n.down.Store(true)
		return func() { n.down.Store(false) }
	}
	var hung fault = func(n *node) func() { return n.hold(func(string, string) bool { return true }) }
	for name, fault := range map[string]fault{"down": down, "hung": hung} {
		for _, length := range []time.Duration{ttl / 2, ttl - time.Second, 20 * ttl} {
			t.Run(fmt.Sprint(name, " for ", length), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					l, nodes := fleet(t, 3)
					o := nodes[2].own("a", 10, ttl)
					time.Sleep(ttl)
					last := l.Bounds().Last
					for _, withOwner := range []bool{false, true} {
						first, second, third := fault(nodes[0]), fault(nodes[1]), func() {}
						if withOwner {
							third = fault(nodes[2])
						}
						time.Sleep(length)
						first()
						second()
						time.Sleep(ttl * 8 / 10) // the owner is the last to come back
						third()
						nodes[0].wantRows(3*ttl, 10)
					}
					if l.Bounds().Last != last || o.restored.Load() != 0 {
						t.Fatalf("%d writes and %d restores", l.Bounds().Last-last, o.restored.Load())
					}
					nodes[2].down.Store(true)
					nodes[0].wantRows(ttl+4*time.Second, 0)
				})
			})
		}
	}
}

func TestHeartbeatBeatsALateCleaner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 3)
		o := nodes[2].own("a", 10, ttl)
		last := l.Bounds().Last
		ends := func(op, key string) bool { return op == "update" && strings.HasPrefix(key, "session.") }
		first, second := nodes[0].hold(ends), nodes[1].hold(ends)
		nodes[2].down.Store(true)
		time.Sleep(2 * ttl)
		nodes[2].down.Store(false)
		time.Sleep(ttl / 2)
		first()
		second()
		nodes[0].wantRows(ttl, 10)
		if l.Bounds().Last != last || o.restored.Load() != 0 {
			t.Fatalf("%d writes and %d restores", l.Bounds().Last-last, o.restored.Load())
		}
	})
}

func TestTakenRowStays(t *testing.T) {
	key := ownedv1fold.TunnelKey{ID: "a0"}
	for name, end := range map[string]func(t *testing.T, nodes []*node, a *owner, take func()){
		"delete": func(t *testing.T, _ []*node, a *owner, take func()) {
			take()
			testkit.Must(t, errors.Join(a.Delete(t.Context(), key), a.Delete(t.Context(), ownedv1fold.TunnelKey{ID: "a1"})))
		},
		"close": func(t *testing.T, _ []*node, a *owner, take func()) {
			take()
			testkit.Must(t, a.Close(t.Context()))
		},
		"deletes in flight": func(t *testing.T, nodes []*node, _ *owner, take func()) {
			deletes := func(op, _ string) bool { return op == "delete" }
			defer nodes[0].hold(deletes)()
			defer nodes[1].hold(deletes)()
			nodes[2].down.Store(true)
			time.Sleep(2 * ttl)
			take()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, nodes := fleet(t, 4)
				a, b := nodes[2].own("a", 2, ttl), nodes[3].own("b", 0, ttl)
				end(t, nodes, a, func() { testkit.Value(b.Put(t.Context(), tunnel("a", 0))) })
				nodes[3].wantRows(2*ttl, 1)
				if row, _, err := nodes[3].tunnels.Get(t.Context(), key); err != nil || row.GetSession() != b.ID() {
					t.Fatalf("got %v, %v; want the row of session %s", row, err, b.ID())
				}
			})
		})
	}
}

func TestWriteWithoutTheSessionGetsOneWarning(t *testing.T) {
	key := ownedv1fold.TunnelKey{ID: "a0"}
	for name, then := range map[string]func(t *testing.T, a *owner, overwrite func()){
		"it runs on":         func(*testing.T, *owner, func()) { time.Sleep(2 * ttl) },
		"it closes at once":  func(t *testing.T, a *owner, _ func()) { testkit.Must(t, a.Close(t.Context())) },
		"it deletes at once": func(t *testing.T, a *owner, _ func()) { testkit.Must(t, a.Delete(t.Context(), key)) },
		"it happens again and again": func(t *testing.T, a *owner, overwrite func()) {
			for range 10 {
				time.Sleep(ttl)
				testkit.Value(a.Put(t.Context(), tunnel("a", 0)))
				overwrite()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, nodes := fleet(t, 1)
				a := nodes[0].own("a", 1, ttl)
				overwrite := func() { testkit.Value(ownedv1fold.NewTunnelWriter(l).Put(t.Context(), tunnel("a", 0))) }
				overwrite()
				then(t, a, overwrite)
				if log := nodes[0].log.String(); strings.Count(log, "level=WARN") != 1 || !strings.Contains(log, "db.With(session)") {
					t.Error("want one warning that names db.With(session)")
				}
			})
		})
	}
}

func TestTakeoverByASessionGetsNoWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, nodes := fleet(t, 2)
		first := nodes[0].own("a", 1, ttl)
		nodes[1].own("a", 1, ttl)
		time.Sleep(2 * ttl)
		testkit.Must(t, first.Close(t.Context()))
		if strings.Contains(nodes[0].log.String(), "level=WARN") {
			t.Error("got a warning")
		}
	})
}

func TestEditedRowIsStillOwned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 1)
		a := nodes[0].own("a", 1, ttl)
		testkit.Value(ownedv1fold.NewTunnelWriter(l).Mutate(t.Context(), ownedv1fold.TunnelKey{ID: "a0"}, func(row *ownedv1.Tunnel, _ bool) (*ownedv1.Tunnel, error) {
			row.Node = "edited"
			return row, nil
		}))
		testkit.Must(t, a.Close(t.Context()))
		nodes[0].wantRows(0, 0)
	})
}

func TestLateRowGoes(t *testing.T) {
	for _, pause := range []time.Duration{ttl + 3*time.Second, 10 * ttl} {
		synctest.Test(t, func(t *testing.T) {
			_, nodes := fleet(t, 3)
			a := nodes[2].own("a", 1, ttl)
			release := nodes[2].hold(func(op, _ string) bool { return op == "put" })
			go func() { testkit.Value(a.Put(t.Context(), tunnel("late", 0))) }()
			synctest.Wait()
			nodes[2].down.Store(true)
			nodes[0].wantRows(pause, 0)
			release()
			nodes[0].wantRows(0, 1)
			nodes[0].wantRows(ttl+4*time.Second, 0)
		})
	}
}

func TestLostSessionIsRestored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 3)
		a := nodes[2].own("a", 10, ttl)
		old := a.ID()
		stale := runtime.NewBatch(nodes[2].bucket)
		a.PutIn(stale, tunnel("a", 0))
		nodes[2].down.Store(true)
		nodes[0].wantRows(2*ttl, 0)
		l.Inject(kvtest.Fault{At: kvtest.PointWrite, Fail: true})
		nodes[2].down.Store(false)
		nodes[0].wantRows(ttl/2, 10)
		if a.ID() == old || a.restored.Load() != 2 {
			t.Fatalf("session %s after %s, with %d restores; want a new one, a failed restore and another", a.ID(), old, a.restored.Load())
		}
		testkit.Must(t, stale.Commit(t.Context())) // gives a row back to the lost session
		nodes[0].wantRows(3*ttl, 10)
	})
}

func TestRecreatedHeartbeatsDeleteNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, nodes := fleet(t, 4)
		nodes[2].own("a", 10, ttl)
		nodes[3].own("b", 5, ttl)
		time.Sleep(ttl)
		last := l.Bounds().Last
		nodes[3].down.Store(true)
		heartbeatsOf(t, l).Recreate()
		nodes[0].wantRows(ttl+4*time.Second, 10)
		if writes := l.Bounds().Last - last; writes != 15 {
			t.Fatalf("%d writes; want 10 rows written again and 5 deleted", writes)
		}
	})
}

// crowded reports a large fleet.
type crowded struct{ *kvtest.Log }

func (c crowded) Info(ctx context.Context) (kv.LogInfo, error) {
	info, err := c.Log.Info(ctx)
	info.Consumers = 1000
	return info, err
}

func TestStandbyLoadIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := fleet(t, 2)
		n := startNode(t, crowded{l})
		const period = 10 * time.Minute
		baseline := startNode(t, crowded{newLog("control")}) // a fold's own requests
		time.Sleep(period)
		if perSecond := 1000 * float64(n.requests.Load()-baseline.requests.Load()) / period.Seconds(); perSecond > 100 {
			t.Fatalf("1,000 standbys would send %.0f requests a second", perSecond)
		}
	})
}

func TestSessionRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		open := func(b fullBucket, ttl time.Duration) error {
			_, err := startNode(t, b).OpenSession(t.Context(), ttl, nil)
			return err
		}
		wantRefusal(t, open(newLog("control"), ttl), "owner")
		wantRefusal(t, open(kvtest.NewLog(kvtest.Options{Bucket: "tunnels", Limits: kvtest.Limits{MaxAge: time.Hour}}), ttl), "Retention")
		fenced := newLog("tunnels")
		testkit.Value(runtime.Fence(t.Context(), fenced, "by-hand"))
		wantRefusal(t, open(fenced, ttl), "Fence")
		for _, ttl := range []time.Duration{0, 2 * time.Second, 3500 * time.Millisecond, time.Hour} {
			if open(newLog("tunnels"), ttl) == nil {
				t.Errorf("a TTL of %v was accepted", ttl)
			}
		}
		_, err := startNode(t, newLog("tunnels")).Campaign(t.Context(), ttl)
		wantRefusal(t, err, "owner")
	})
}

package fleet

import (
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

// strictWorld returns a world with one route.
func strictWorld(t *testing.T) *world {
	w := newWorld(t, natskv.BucketConfig{})
	w.put("key", "valid")
	return w
}

// joinStrictly joins with a heartbeat each second. It uses a connection of its own, so that cut leaves the node's watch up.
func (w *world) joinStrictly(n *testNode, name string) (cut func()) {
	js := w.connect()
	member := Member{Name: name, Strict: true, ForgetAfter: time.Second, Logger: slog.New(slog.NewTextHandler(&n.log, nil))}
	testkit.Must(w.t, Join(w.ctx, js, "test", n.Fold, member))
	return js.Conn().Close
}

func (w *world) awaitReady(n *testNode) {
	w.t.Helper()
	testkit.Eventually(w.t, "the node is ready", func() bool { return n.Status().Ready() == nil })
}

func (w *world) awaitHeartbeat(n *testNode) {
	w.t.Helper()
	now := time.Now()
	testkit.Eventually(w.t, "a heartbeat is stored", func() bool { return n.Status().Fleet.Heartbeat.After(now) })
}

func wantUncounted(t *testing.T, n *testNode) {
	t.Helper()
	if s := n.Status(); !s.Uncounted || s.Ready() == nil {
		t.Fatalf("uncounted: %t, and Ready returns %v", s.Uncounted, s.Ready())
	}
}

func TestStrictNodeIsNotReadyOnceItsEntryIsGone(t *testing.T) {
	replace := func(name string) func(*world) {
		return func(w *world) {
			w.node(name, nodeConfig{forgetAfter: time.Second})
			_, err := w.WaitAll(w.ctx)
			testkit.Must(w.t, err)
		}
	}
	for name, remove := range map[string]func(*world){
		"it expires":        replace("b"),
		"its name is taken": replace("a"),
		"it is forgotten":   func(w *world) { testkit.Must(w.t, w.Forget(w.ctx, "a")) },
	} {
		t.Run(name, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				w := strictWorld(t)
				n := w.node("a", nodeConfig{alone: true})
				cut := w.joinStrictly(n, "a")
				w.awaitReady(n)
				cut()
				remove(w)
				wantUncounted(t, n)
			})
		})
	}
}

func TestStrictNodeCatchesUpWithEachNewEntry(t *testing.T) {
	for name, lose := range map[string]func(*world){
		"the first": nil,
		"purged": func(w *world) {
			roster, err := w.js.Stream(w.ctx, "KV_test-fleet")
			testkit.Must(w.t, err)
			testkit.Must(w.t, roster.Purge(w.ctx))
		},
		"in a new roster": func(w *world) { testkit.Must(w.t, w.js.DeleteKeyValue(w.ctx, "test-fleet")) },
	} {
		t.Run(name, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				w := strictWorld(t)
				n := w.node("a", nodeConfig{alone: true})
				if lose != nil {
					w.joinStrictly(n, "a")
					w.awaitReady(n)
				}
				n.gate.Lock()
				release := sync.OnceFunc(n.gate.Unlock)
				defer release()
				revoked := w.put("key", "revoked")
				if lose != nil {
					lose(w)
				} else {
					w.joinStrictly(n, "a")
				}
				w.awaitHeartbeat(n) // it may have been stored before the loss
				w.awaitHeartbeat(n)
				testkit.Eventually(t, "the node has no lease", func() bool { return n.Status().Uncounted })
				wantUncounted(t, n)
				release()
				w.awaitReady(n)
				if settled := n.Status().Settled; settled < revoked.Seq() {
					t.Errorf("the node is ready at revision %d, before %d", settled, revoked.Seq())
				}
			})
		})
	}
}

func TestStrictEntryOfAKilledProcess(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := strictWorld(t)
		testkit.Must(t, w.Create(w.ctx))
		testkit.Must(t, w.enter(entry{Name: "a", Strict: true, Every: time.Hour}, false))
		if err := w.Forget(w.ctx, "a"); err == nil || !strings.Contains(err.Error(), "may be ready for another 3h") {
			t.Errorf("Forget returns %v", err)
		}
		n := w.node("a", nodeConfig{alone: true})
		w.joinStrictly(n, "a")
		w.awaitReady(n)
		testkit.Eventually(t, "the successor reports no error", func() bool { return n.Status().Fleet.Error == "" })
		testkit.Must(t, n.Close())
		wantUncounted(t, n)
		if entries, _, err := w.roster.read(w.ctx); err != nil || len(entries) == 0 {
			t.Errorf("the killed process has no entry: %v", err)
		}
	})
}

func TestWaitDoesNotTrustAReplacedLeaderOfAStrictRoster(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	c := natstest.NewCluster(t, 3)
	w := worldOn(t, c.Servers[0], natskv.BucketConfig{Replicas: 3})
	rev := w.put("key", "valid")
	leaderOf := func(bucket string) int {
		info, err := streamInfo(w.ctx, w.js, bucket)
		return slices.IndexFunc(c.Servers, func(s *natstest.Server) bool {
			return err == nil && natstest.Raw(s).Name() == info.Cluster.Leader
		})
	}
	leader := leaderOf("test")
	w.url = c.Servers[leader].URL()
	n := w.node("a", nodeConfig{alone: true})
	w.joinStrictly(n, "a")
	w.awaitReady(n)
	testkit.Eventually(t, "one server leads the bucket and its roster", func() bool {
		other := leaderOf(sidebucket.Roster.Bucket("test"))
		if other >= 0 && other != leader {
			_ = c.StepDown(sidebucket.Roster.Stream("test")) // the next look shows whether that has worked
		}
		return other == leader
	})
	cutOff, err := Open(w.ctx, w.connect(), "test")
	testkit.Must(t, err)
	_, err = cutOff.Wait(w.ctx, rev)
	testkit.Must(t, err)

	// The server still answers, and can't know whether a node has joined under another leader.
	c.Isolate(t, leader)
	// Real time: the wait can only time out.
	if report, err := cutOff.Wait(testkit.Within(t, 3*time.Second), rev); err == nil {
		t.Errorf("the wait has passed with %v", report)
	}
}

package fleet

import (
	"errors"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// candidate is a strict node whose heartbeats the test plays. Its last one was stored, and offers a lease of an hour.
type candidate struct {
	*testNode
	w      *world
	member *node
	views  *viewedStore
}

// viewedStore calls a function before each snapshot, which can change the store or fail.
type viewedStore struct {
	store.Store
	before atomic.Pointer[func() error]
}

func (s *viewedStore) Snapshot() (store.Snapshot, error) {
	if before := s.before.Load(); before != nil {
		if err := (*before)(); err != nil {
			return nil, err
		}
	}
	return s.Store.Snapshot()
}

// newCandidate starts a node that has applied the whole bucket. Its store has had the ops before.
func newCandidate(w *world, ops ...store.Op) *candidate {
	s, err := logstore.Open(filepath.Join(w.t.TempDir(), "fold"), logstore.Options{})
	testkit.Must(w.t, err)
	testkit.Must(w.t, s.Apply(w.ctx, &store.Batch{Ops: ops}, s.Cursor()))
	c := &candidate{w: w, views: &viewedStore{Store: s}}
	c.testNode = w.node("a", nodeConfig{alone: true, store: c.views})
	testkit.Must(w.t, c.WaitApplied(w.ctx, w.put("key", "current")))
	c.member = &node{responder: newResponder(c.Fold, entry{Name: "a", Strict: true}), origin: w.origin}
	c.member.status.Strict = true
	c.member.lease.offered = time.Now().Add(time.Hour)
	return c
}

// wantLease lets the node try for a lease until its next heartbeat, and checks the result.
func (c *candidate) wantLease(want bool) {
	t := c.w.t
	t.Helper()
	c.member.extendLease(c.w.ctx, minHeartbeat)
	until := c.member.status.ReadyUntil
	if until.IsZero() == want || want && !until.Equal(c.member.lease.offered) {
		t.Fatalf("the lease ends at %v; want one: %t", until, want)
	}
	if c.member.lease.unbroken != want {
		t.Fatalf("the next heartbeat gives a lease unchecked: %t, want %t", !want, want)
	}
}

// markMissed sets or clears the store's note that updates were missed, and that the rows are not marked yet.
func (c *candidate) markMissed(missed bool) error {
	op := store.Op{Key: store.MetaKey(store.MetaUnmarked), Value: []byte("1"), Delete: !missed}
	return c.store.Apply(c.w.ctx, &store.Batch{Ops: []store.Op{op}}, c.store.Cursor())
}

func TestStrictNodeWithUnconfirmedRowsGetsNoLease(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := strictWorld(t)
		c := newCandidate(w, store.Op{Key: store.AppendKey(nil, store.SpaceUnconfirmed, "route.t.doubted"), Value: []byte{}})
		if n := c.Status().Unconfirmed; n != 1 {
			t.Fatalf("%d unconfirmed rows, want 1", n)
		}
		c.wantLease(false)
		w.put("doubted", "written again")
		c.wantLease(true)
	})
}

func TestStrictNodeThatMissedUpdatesGetsNoLease(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		c := newCandidate(strictWorld(t))
		testkit.Must(t, c.markMissed(true))
		c.wantLease(false)
		testkit.Must(t, c.markMissed(false))
		c.wantLease(true)
	})
}

// Each look at the node reads its store before its status, and again after it. Either read alone must prevent the lease.
func TestEachReadOfTheStoreCanRefuseALease(t *testing.T) {
	for name, read := range map[string]func(c *candidate, first bool) error{
		"updates are missed at the first":  func(c *candidate, first bool) error { return c.markMissed(first) },
		"updates are missed at the second": func(c *candidate, first bool) error { return c.markMissed(!first) },
		"the first fails":                  func(_ *candidate, first bool) error { return failIf(first) },
		"the second fails":                 func(_ *candidate, first bool) error { return failIf(!first) },
	} {
		t.Run(name, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				c := newCandidate(strictWorld(t))
				const snapshotsPerRead = 2 // of the facts, and of the scope
				var snapshots atomic.Int64
				before := func() error {
					reads := (snapshots.Add(1) - 1) / snapshotsPerRead
					return read(c, reads%2 == 0)
				}
				c.views.before.Store(&before)
				c.wantLease(false)
				c.views.before.Store(nil)
				testkit.Must(t, c.markMissed(false))
				c.wantLease(true)
			})
		})
	}
}

func failIf(fails bool) error {
	if fails {
		return errors.New("the test fails the read")
	}
	return nil
}

func TestStrictNodeThatIsBehindNeedsAnUnbrokenLease(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := strictWorld(t)
		c := newCandidate(w)
		c.gate.Lock()
		w.put("key", "revoked")
		c.wantLease(false)
		c.member.lease.unbroken = true // so every wait has included it
		c.wantLease(true)
	})
}

func TestStrictNodeGetsNoLeaseWithoutTheHead(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := strictWorld(t)
		c := newCandidate(w)
		testkit.Must(t, w.js.DeleteKeyValue(w.ctx, "test"))
		c.wantLease(false)
	})
}

func TestStrictNodeGetsNoLeaseForTheRowsOfAReplacedBucket(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := strictWorld(t)
		c := newCandidate(w)
		testkit.Must(t, w.js.DeleteKeyValue(w.ctx, "test"))
		w.create(natskv.BucketConfig{})
		w.putUpTo(c.Cursor().Revision(), "key", "another")
		c.wantLease(false)
	})
}

// Without the head's message, only a watch that is up shows that the node follows this log.
func TestStrictNodeWhoseWatchIsDownGetsNoLease(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := strictWorld(t)
		c := newCandidate(w)
		testkit.Must(t, testkit.Value(w.js.Stream(w.ctx, "KV_test")).Purge(w.ctx))
		c.wantLease(true)
		c.member.lease.unbroken, c.member.status.ReadyUntil = false, time.Time{}
		c.nc.Close()
		testkit.Eventually(t, "the watch is down", func() bool { return !c.Status().WatchUp })
		c.wantLease(false)
	})
}

// A node of a mirror keeps its watch when its origin changes. Another bucket plays that origin.
func TestStrictNodeThatWatchesAnotherLogGetsNoLease(t *testing.T) {
	for name, rewound := range map[string]bool{"it is newer and empty": false, "it uses the revisions again": true} {
		t.Run(name, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				w := strictWorld(t)
				openOther := func() *natskv.Bucket {
					w.tick()
					return testkit.Value(natskv.Open(w.ctx, w.js, "other", natskv.BucketConfig{}))
				}
				if rewound {
					openOther()
				}
				c := newCandidate(w)
				other := openOther()
				if rewound {
					for range c.Cursor().Revision() {
						testkit.Value(other.Put(w.ctx, "key", nil, kv.PutOptions{}))
					}
				}
				c.member.origin = testkit.Value(Open(w.ctx, w.js, "other")).origin
				c.wantLease(false)
			})
		})
	}
}

func TestRejectedValueDoesNotPreventALease(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := strictWorld(t)
		c := newCandidate(w)
		w.putRaw("route.t.bad", "\xff")
		c.wantLease(true)
	})
}

func TestOnlyAStrictNodesStoredHeartbeatGivesALease(t *testing.T) {
	for name, change := range map[string]func(*node){
		"the node is not strict":  func(n *node) { n.self.Strict = false },
		"no heartbeat was stored": func(n *node) { n.lease.offered = time.Time{} },
	} {
		t.Run(name, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				c := newCandidate(strictWorld(t))
				change(c.member)
				c.wantLease(false)
			})
		})
	}
}

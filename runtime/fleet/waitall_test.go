package fleet

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

type waitFunc func(context.Context, ...Selector) (*Report, error)

// expectOf runs a wait, and checks the error and the summary.
func (w *world) expectOf(wait waitFunc, want error, summary string, where ...Selector) *Report {
	w.t.Helper()
	r, err := wait(testkit.Context(w.t), where...)
	if !errors.Is(err, want) || errors.Is(err, context.DeadlineExceeded) || r.String() != summary {
		w.t.Fatalf("got %q and %v, want %q and %v: %+v", r, err, summary, want, *r)
	}
	return r
}

// expectTimeoutOf repeats a short wait, which must never succeed, until it ends with the summary.
func (w *world) expectTimeoutOf(wait waitFunc, summary string) (r *Report) {
	w.t.Helper()
	testkit.Eventually(w.t, "a wait ends with "+summary, func() bool {
		var err error
		// Real time: the wait can only time out, and it is repeated until it has seen every node.
		if r, err = wait(testkit.Within(w.t, 1500*time.Millisecond)); !errors.Is(err, context.DeadlineExceeded) {
			w.t.Fatalf("got %q and %v, want a timeout", r, err)
		}
		return r.String() == summary && errors.Is(err, ErrNotServed)
	})
	return r
}

// marked takes a mark, and returns the two waits for it.
func (w *world) marked() (since, current waitFunc) {
	m, err := w.Mark(w.ctx)
	testkit.Must(w.t, err)
	since = func(ctx context.Context, where ...Selector) (*Report, error) { return w.WaitSince(ctx, m, where...) }
	current = func(ctx context.Context, where ...Selector) (*Report, error) { return w.WaitCurrent(ctx, m, where...) }
	return since, current
}

// waitAllAt reads the head now, and returns the rest of WaitAll.
func (w *world) waitAllAt() waitFunc {
	first := w.newWaiter(nil)
	end, err := first.readHead(w.ctx)
	testkit.Must(w.t, err)
	return func(ctx context.Context, where ...Selector) (*Report, error) {
		x := w.newWaiter(where)
		x.head, x.from = first.head, positionOf(end)
		err := x.run(ctx)
		return x.report, err
	}
}

// routeAt returns a valid value for the key of a route, and nil for any other key.
func routeAt(key string) []byte {
	tokens := strings.Split(key, ".")
	if len(tokens) != 3 {
		return nil
	}
	value, _ := proto.Marshal(&foldtestv1.Route{Tenant: tokens[1], Domain: tokens[2]}) // it has only valid strings
	return value
}

// keepWriting writes some keys again and again until the test ends.
func (w *world) keepWriting(keys ...string) {
	ctx, stop := context.WithCancel(w.ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			key := keys[i%len(keys)]
			_, _ = w.bucket.Put(ctx, key, routeAt(key), kv.PutOptions{})
		}
	})
	w.t.Cleanup(func() { stop(); wg.Wait() })
}

func scoped(t testing.TB, prefixes ...string) nodeConfig {
	scope, err := kv.Prefixes(append(prefixes, "session.", "halted.")...)
	testkit.Must(t, err)
	return nodeConfig{Scope: scope}
}

func TestWaitAllIsAboutWhatTheBucketHolds(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{})
	w.expectOf(w.WaitAll, ErrNoNodes, "0 applied")
	w.node("a", nodeConfig{labels: map[string]string{"region": "eu"}})
	w.node("scoped", scoped(t, "route.u."))
	w.expectOf(w.WaitAll, nil, "2 applied") // the bucket is empty

	w.put("a", "1")
	w.put("a", "2")
	last := w.putRaw("unknown.key", "")
	if r := w.expectOf(w.WaitAll, nil, "2 applied"); r.Head != last.Seq() || len(r.Superseded) > 0 {
		t.Errorf("report: %+v", r)
	}
	w.expectOf(w.WaitAll, nil, "1 applied", Where("region", "eu"))

	var bad []string
	for i := range maxRejected + 2 {
		bad = append(bad, fmt.Sprintf("route.t.bad%02d", i))
		w.putRaw(bad[i], "\xff")
	}
	var n Node
	testkit.Eventually(t, "the wait names the keys", func() bool {
		r, err := w.WaitAll(w.ctx)
		if !errors.Is(err, ErrNotServed) || len(r.Rejected) != 1 {
			t.Fatalf("got %q and %v", r, err)
		}
		n = r.Rejected[0]
		return len(r.Applied) == 1 // a rejection ends the wait even if the scoped node is behind
	})
	if !slices.Equal(n.Rejected, bad[:maxRejected]) || n.RejectedKeys != maxRejected+2 || n.Key != bad[0] || n.Code != "VALUE_DECODE" {
		t.Errorf("rejected by %+v", n)
	}
	for _, key := range bad {
		_, err := w.bucket.Delete(w.ctx, key, kv.DeleteOptions{})
		testkit.Must(t, err)
	}
	w.expectOf(w.WaitAll, nil, "2 applied")

	w.keepWriting("route.t.x", "route.t.y", "route.u.a")
	for range 3 {
		w.expectOf(w.WaitAll, nil, "2 applied")
	}
}

func TestWaitsRequireWhatCameBeforeTheMark(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		slow := w.node("slow", nodeConfig{})
		w.putRaw("route.t.a", "\xff")
		w.expectOf(w.WaitAll, ErrNotServed, "0 applied, 1 rejected")
		slow.gate.Lock()
		unlock := sync.OnceFunc(slow.gate.Unlock)
		defer unlock()
		w.put("a", "1")
		since, current := w.marked()
		waits := []waitFunc{w.WaitAll, since, current}
		for _, wait := range waits {
			w.expectTimeoutOf(wait, "0 applied, 1 behind") // the value that it rejects is no longer the present one
		}
		unlock()
		for _, wait := range waits {
			w.expectOf(wait, nil, "1 applied")
		}
	})
}

// slowStore does not commit a revision until it is released.
type slowStore struct {
	store.Store
	revision uint64
	released chan struct{}
}

func (s slowStore) Apply(ctx context.Context, b *store.Batch, c kv.Cursor) error {
	if c.Revision() >= s.revision {
		<-s.released
	}
	return s.Store.Apply(ctx, b, c)
}

func TestWaitAllForAWriteThatTheCursorSkipped(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{AtomicPublish: natskv.Off})
		w.put("a", "1")
		head := w.put("b", "1")
		wait := w.waitAllAt()
		again := w.put("a", "2")

		inner, err := logstore.Open(filepath.Join(t.TempDir(), "fold"), logstore.Options{})
		testkit.Must(t, err)
		slow := slowStore{inner, again.Seq(), make(chan struct{})}
		release := sync.OnceFunc(func() { close(slow.released) })
		defer release()
		n := w.start("a", nodeConfig{store: slow, Batch: runtime.BatchOptions{Max: 1}})
		testkit.Eventually(t, "the cursor is at the head", func() bool { return n.Cursor().Revision() == head.Seq() })
		w.expectTimeoutOf(wait, "0 applied, 1 behind") // it has no row for the first key
		release()
		w.expectOf(wait, nil, "1 applied")
	})
}

func TestWaitAllForANodeThatMissedUpdates(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		n := w.node("a", nodeConfig{})
		w.put("a", "1")
		w.expectOf(w.WaitAll, nil, "1 applied")
		missed := &store.Batch{Ops: []store.Op{{Key: store.MetaKey(store.MetaUnmarked), Value: []byte("1")}}}
		testkit.Must(t, n.store.Apply(w.ctx, missed, n.Cursor()))
		if r := w.expectTimeoutOf(w.WaitAll, "0 applied, 1 behind"); r.Behind[0].Reason != reasonUnconfirmed {
			t.Errorf("behind: %+v", r.Behind)
		}
	})
}

func TestWaitAllForANodeThatHasHalted(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		n := w.node("a", nodeConfig{})
		w.putRaw("halted.1", "\xff")
		w.put("a", "1")
		if r := w.expectOf(w.WaitAll, ErrNotServed, "0 applied, 1 rejected"); r.Rejected[0].Key != "halted.1" {
			t.Errorf("rejected by %+v", r.Rejected)
		}
		testkit.Receive(t, "the node halts", n.Done())
		_, err := w.bucket.Delete(w.ctx, "halted.1", kv.DeleteOptions{})
		testkit.Must(t, err)
		if r := w.expectTimeoutOf(w.WaitAll, "0 applied, 1 behind"); r.Behind[0].State != runtime.StateStopped {
			t.Errorf("behind: %+v", r.Behind)
		}
	})
}

func TestWaitAllComparesLogs(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		w.put("a", "1")
		_, err := w.js.CreateKeyValue(w.ctx, jetstream.KeyValueConfig{Bucket: "copy", Mirror: &jetstream.StreamSource{Name: "test"}})
		testkit.Must(t, err)
		w.node("origin", nodeConfig{})
		w.node("leaf", nodeConfig{bucket: "copy"})
		idle := scoped(t, "route.u.")
		idle.bucket = "copy"
		w.node("idle-leaf", idle)
		w.put("b", "1")
		w.expectOf(w.WaitAll, nil, "3 applied")
		begun := w.waitAllAt()

		testkit.Must(t, w.js.DeleteKeyValue(w.ctx, "test"))
		w.create(natskv.BucketConfig{})
		w.expectTimeoutOf(w.WaitAll, "0 applied, 3 behind") // they have rows, and the bucket is empty
		w.put("a", "2")
		w.put("b", "2")
		w.expectTimeoutOf(w.WaitAll, "0 applied, 3 behind") // their cursors equal the head
		if _, err := begun(w.ctx); !errors.Is(err, kv.ErrLogReplaced) {
			t.Errorf("a wait that began before: %v", err)
		}
	})
}

func TestWaitAllAfterARestore(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		w.node("a", nodeConfig{})
		w.put("old", "1")
		restore := w.backup()
		w.put("lost", "1")
		w.expectOf(w.WaitAll, nil, "1 applied")
		begun := w.waitAllAt()
		restore()
		if _, err := begun(w.ctx); !errors.Is(err, kv.ErrLogRewound) {
			t.Errorf("a wait that began before: %v", err)
		}
		w.expectTimeoutOf(w.WaitAll, "0 applied, 1 behind")
		w.put("other", "1")
		w.expectTimeoutOf(w.WaitAll, "0 applied, 1 behind")
	})
}

func TestWaitAllDoesNotTrustAReplacedLeader(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	c := natstest.NewCluster(t, 3)
	w := worldOn(t, c.Servers[0], natskv.BucketConfig{Replicas: 3})
	w.node("a", nodeConfig{})
	last := w.put("a", "1")
	w.expectOf(w.WaitAll, nil, "1 applied")
	info, err := streamInfo(w.ctx, w.js, "test")
	testkit.Must(t, err)
	if info.State.LastSeq != last.Seq() {
		t.Errorf("the wait has written to the bucket, which ends at %d", info.State.LastSeq)
	}

	leader := slices.IndexFunc(c.Servers, func(s *natstest.Server) bool {
		return natstest.Raw(s).Name() == info.Cluster.Leader
	})
	w.url = c.Servers[leader].URL()
	cutOff, err := Open(w.ctx, w.connect(), "test")
	testkit.Must(t, err)
	c.Isolate(t, leader)
	// The leader still answers, and can't know whether the others have elected another.
	short := testkit.Within(t, 3*time.Second) // Real time: the call can only time out.
	if end, err := cutOff.confirmedEnd(short); err == nil {
		t.Errorf("a leader without a majority has confirmed the head %d", end.Last)
	}
}

func TestWaitSinceHasNoLimit(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{}, natstest.Options{MaxPayload: 16 << 10})
		w.node("a", nodeConfig{labels: map[string]string{"all": "yes"}})
		since, current := w.marked()
		const writes = maxKeys + 500
		for i := range writes - 1 {
			key := fmt.Sprint("route.t.", strings.Repeat("k", 150), i)
			testkit.Must(t, w.js.Conn().Publish("$KV.test."+key, routeAt(key)))
		}
		w.putRaw("route.last.a", string(routeAt("route.last.a")))
		for _, wait := range []waitFunc{since, current} {
			if r := w.expectOf(wait, nil, "1 applied"); len(r.Writes) != writes {
				t.Errorf("the report has %d writes, want %d", len(r.Writes), writes)
			}
		}
		w.node("scoped", scoped(t, "route.t."))
		r := w.expectOf(since, ErrNotServed, "1 applied, 1 not following a key")
		if r.OutOfScope[0].Key != "route.last.a" {
			t.Errorf("out of scope: %+v", r.OutOfScope)
		}
	})
}

func TestWaitCurrentNoticesChangesDuringTheWait(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		n := w.node("a", nodeConfig{})
		stream, err := w.js.Stream(w.ctx, "KV_test")
		testkit.Must(t, err)
		for name, change := range map[string]func(){
			"overwritten": func() { w.put("a", "2") },
			"removed":     func() { testkit.Must(t, stream.Purge(w.ctx, jetstream.WithPurgeSubject("$KV.test.route.t.a"))) },
		} {
			_, current := w.marked()
			questions, err := w.js.Conn().SubscribeSync(w.ask(everyone))
			testkit.Must(t, err)
			n.gate.Lock()
			w.put("a", "1")
			w.put("b", "1")
			done := make(chan error, 1)
			go func() {
				_, err := current(w.ctx)
				done <- err
			}()
			_, err = questions.NextMsgWithContext(w.ctx)
			change()
			n.gate.Unlock()
			testkit.Must(t, err)
			if err := testkit.Receive(t, "the wait ends", done); !errors.Is(err, ErrSuperseded) {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}

// writeOwn writes a reserved key, as Sync does on a replicated bucket.
func (w *world) writeOwn() runtime.Revision {
	ack, err := w.js.PublishMsg(w.ctx, &nats.Msg{Subject: "$KV.test." + kv.CheckKey(0), Header: nats.Header{"KV-Operation": {"DEL"}}})
	testkit.Must(w.t, err)
	return kv.Revision(ack.Sequence)
}

func TestOnlyUsersWritesAreSuperseded(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		for _, history := range []int{1, 5} {
			w := newWorld(t, natskv.BucketConfig{History: history})
			expect := func(wait waitFunc, want ...uint64) {
				t.Helper()
				r, err := wait(w.ctx)
				if len(want) == 0 && err != nil || len(want) > 0 && !errors.Is(err, ErrSuperseded) || !slices.Equal(r.Superseded, want) {
					t.Fatalf("history %d: got %v and %v, want %v", history, r.Superseded, err, want)
				}
			}
			// No node receives these.
			since, _ := w.marked()
			for range 10 {
				w.writeOwn()
			}
			unseen := w.put("a", "1")
			w.put("a", "2")
			n := w.node("a", nodeConfig{})
			expect(since, unseen.Seq())

			since, current := w.marked()
			for range 10 {
				w.writeOwn()
				_, err := runtime.Fence(w.ctx, w.bucket, "")
				testkit.Must(t, err)
			}
			seen := w.put("b", "1")
			expect(since)
			w.put("b", "2")
			w.writeOwn()
			expect(since, seen.Seq())
			expect(current)

			// The bucket has lost its last message of a fold, so only the node knows what that was.
			since, _ = w.marked()
			own := w.writeOwn()
			testkit.Must(t, n.WaitApplied(w.ctx, own))
			w.put("c", "1")
			stream, err := w.js.Stream(w.ctx, "KV_test")
			testkit.Must(t, err)
			testkit.Must(t, stream.Purge(w.ctx, jetstream.WithPurgeSubject("$KV.test."+kv.CheckKey(0))))
			expect(since)
		}
	})
}

package fleet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// expect waits for rev, and checks the error and the summary.
func (w *world) expect(rev runtime.Revision, want error, summary string, where ...Selector) *Report {
	w.t.Helper()
	r, err := w.Wait(w.ctx, rev, where...)
	if !errors.Is(err, want) || r.String() != summary {
		w.t.Fatalf("got %q and %v, want %q and %v", r, err, summary, want)
	}
	return r
}

// expectTimeout repeats a short wait, which must never succeed, until it ends with the summary.
func (w *world) expectTimeout(rev runtime.Revision, summary string) *Report {
	w.t.Helper()
	return w.expectTimeoutOf(func(ctx context.Context, where ...Selector) (*Report, error) { return w.Wait(ctx, rev, where...) }, summary)
}

func TestWaitSaysYesOnlyForServedWrites(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{History: 5})
		w.expect(w.put("a", "1"), ErrNoNodes, "0 applied")
		testkit.Must(t, w.Create(w.ctx))
		w.expect(w.put("a", "1"), ErrNoNodes, "0 applied")

		eu := Where("region", "eu")
		w.node("a", nodeConfig{labels: map[string]string{"region": "eu"}})
		w.node("b.example", nodeConfig{})
		first := w.put("a", "2")
		w.expect(first, nil, "2 applied")
		w.expect(first, nil, "1 applied", eu)
		w.expect(first, ErrNoNodes, "0 applied", eu, Where("zone", ""))

		r := w.expect(w.putRaw("route.t.a", "\xff secret"), ErrNotServed, "0 applied, 2 rejected")
		if n := r.Rejected[0]; n.Name != "a" || n.Key != "route.t.a" || n.Code != "VALUE_DECODE" {
			t.Errorf("rejected by %+v", n)
		}
		w.expect(first, ErrSuperseded, "0 applied") // the nodes keep serving it, and the log has it in its history
		w.expect(w.putRaw("unknown.key", ""), ErrNotServed, "0 applied, 2 not following a key")

		deleted, err := w.bucket.Delete(w.ctx, "route.t.a", kv.DeleteOptions{})
		testkit.Must(t, err)
		w.expect(deleted, nil, "2 applied")
		w.expect(kv.Revision(deleted.Seq()+1), kv.ErrLogRewound, "0 applied")

		scope, err := kv.Prefixes("route.other.", "session.", "halted.")
		testkit.Must(t, err)
		w.node("scoped", nodeConfig{Scope: scope})
		w.expect(w.put("a", "3"), ErrNotServed, "2 applied, 1 not following a key")
		w.expect(w.put("a", "4"), nil, "1 applied", eu)
		w.expect(w.putRaw("halted.1", "\xff"), ErrNotServed, "0 applied, 1 rejected", eu)
	})
}

func TestWaitForANodeThatIsBehind(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		w.node("a", nodeConfig{})
		slow := w.node("slow", nodeConfig{})
		slow.gate.Lock()
		overwritten := w.put("a", "1")
		w.expectTimeout(overwritten, "1 applied, 1 behind")

		questions, err := w.js.Conn().SubscribeSync(w.ask(everyone))
		testkit.Must(t, err)
		done := make(chan error, 1)
		go func() {
			_, err := w.Wait(w.ctx, overwritten)
			done <- err
		}()
		_, err = questions.NextMsgWithContext(w.ctx)
		testkit.Must(t, err)
		last := w.put("a", "2")
		slow.gate.Unlock()
		if err := testkit.Receive(t, "the wait ends", done); !errors.Is(err, ErrSuperseded) {
			t.Errorf("overwritten during the wait: %v", err)
		}
		w.expect(overwritten, ErrSuperseded, "0 applied")
		w.expect(last, nil, "2 applied")
	})
}

func TestWaitSinceChecksEveryWrite(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		w.node("a", nodeConfig{})
		w.putRaw("route.t.old", "\xff")
		mark, err := w.Mark(w.ctx)
		testkit.Must(t, err)
		expect := func(m Mark, want error, keys int) *Report {
			t.Helper()
			r, err := w.WaitSince(w.ctx, m)
			if !errors.Is(err, want) || len(r.Keys) != keys {
				t.Fatalf("got %v for the keys %v, want %v for %d", err, r.Keys, want, keys)
			}
			return r
		}
		if r := expect(mark, ErrNotServed, 0); r.Rejected[0].Key != "route.t.old" {
			t.Errorf("rejected before the mark: %+v", r.Rejected)
		}
		w.put("old", "1")
		mark, err = w.Mark(w.ctx)
		testkit.Must(t, err)
		expect(mark, nil, 0)
		w.put("a", "1")
		_, err = runtime.Fence(w.ctx, w.bucket, "")
		testkit.Must(t, err)
		expect(mark, nil, 1)
		w.putRaw("route.t.b", "\xff")
		w.put("c", "1")
		if r := expect(mark, ErrNotServed, 3); r.Rejected[0].Key != "route.t.b" {
			t.Errorf("rejected: %+v", r.Rejected)
		}
		w.put("b", "1")
		if r := expect(mark, ErrSuperseded, 3); len(r.Applied) != 1 || len(r.Superseded) != 1 {
			t.Errorf("report: %+v", r)
		}
		for _, bad := range []Mark{"", "1", "1@", "1@1", "-1@1", mark + "x", mark + "@1"} {
			if _, err := w.WaitSince(w.ctx, bad); err == nil || !strings.Contains(err.Error(), "not a mark") {
				t.Errorf("mark %q: %v", bad, err)
			}
		}
	})
}

func TestWaitCurrentLeavesOutOverwrittenRecords(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		for _, history := range []int{1, 5} {
			w := newWorld(t, natskv.BucketConfig{History: history})
			w.node("a", nodeConfig{})
			mark, err := w.Mark(w.ctx)
			testkit.Must(t, err)
			w.put("a", "1")
			for range maxKeys + 100 { // as Sync does on a replicated bucket
				testkit.Must(t, w.js.Conn().PublishMsg(&nats.Msg{Subject: "$KV.test." + kv.CheckKey(0), Header: nats.Header{"KV-Operation": {"DEL"}}}))
			}
			w.put("b", "1")
			last := w.put("a", "2")
			if r, err := w.WaitSince(w.ctx, mark); !errors.Is(err, ErrSuperseded) || len(r.Applied) != 1 {
				t.Errorf("all writes: %v, %v", r, err)
			}
			r, err := w.WaitCurrent(w.ctx, mark)
			if err != nil || len(r.Writes) != 2 || r.Writes[1].Key != "route.t.a" || r.Writes[1].Revision != last.Seq() {
				t.Errorf("the current writes: %v, %v", r.Writes, err)
			}
			w.putRaw("route.t.b", "\xff")
			if r, err := w.WaitCurrent(w.ctx, mark); !errors.Is(err, ErrNotServed) || len(r.Rejected) != 1 {
				t.Errorf("a rejected value: %v, %v", r, err)
			}
		}
	})
}

// backup copies the server's files, and returns a function that restores them.
func (w *world) backup() (restore func()) {
	dir, copied := natstest.Raw(w.srv).StoreDir(), w.t.TempDir()
	w.srv.Stop()
	testkit.Must(w.t, os.CopyFS(copied, os.DirFS(dir)))
	start := func() {
		testkit.Must(w.t, w.srv.Restart())
		testkit.Eventually(w.t, "the writer is back", func() bool { _, err := w.bucket.Info(testkit.Within(w.t, time.Second)); return err == nil })
	}
	start()
	return func() {
		w.srv.Stop()
		testkit.Must(w.t, errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(copied))))
		start()
	}
}

func TestWaitRefusesRevisionsThatARestoredBucketUsesAgain(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		w.put("old", "1")
		restore := w.backup()
		for range 40 {
			w.put("lost", "1")
		}
		before, err := Open(w.ctx, w.js, "test")
		testkit.Must(t, err)
		mark, err := w.Mark(w.ctx)
		testkit.Must(t, err)
		mine := w.put("mine", "1")
		bare := kv.Revision(mine.Seq())
		restore()

		// The revisions just before the mark are overwritten, so that only an early one shows the restore.
		w.putRaw("route.t.bad", "\xff")
		w.putUpTo(mine.Seq(), "other", "1")
		w.node("new", nodeConfig{})
		_, err1 := before.Wait(w.ctx, bare)
		_, err2 := w.WaitSince(w.ctx, mark)
		_, err3 := w.WaitCurrent(w.ctx, mark)
		_, err4 := w.Wait(w.ctx, mine) // opened before the backup, so only the key shows it
		for i, err := range []error{err1, err2, err3, err4} {
			if !errors.Is(err, kv.ErrLogRewound) {
				t.Errorf("wait %d: %v", i+1, err)
			}
		}
		e, err := w.bucket.Entry(w.ctx, "route.t.other")
		testkit.Must(t, err)
		if r := w.expect(bare, nil, "1 applied"); len(r.Writes) != 1 || r.Writes[0].Key != e.Key || !r.Writes[0].Time.Equal(e.Time()) {
			t.Errorf("a fleet that was opened before the backup reports %v", r.Writes)
		}
	})
}

func TestWaitRefusesAWriteOfAReplacedBucket(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		stale := w.node("stale", nodeConfig{})
		mark, err := w.Mark(w.ctx)
		testkit.Must(t, err)
		old, before := w.put("a", "old"), w.Fleet
		w.expect(w.put("b", "old"), nil, "1 applied")

		testkit.Must(t, w.js.DeleteKeyValue(w.ctx, "test"))
		w.create(natskv.BucketConfig{})
		same := w.put("a", "new")
		deleted, err := w.bucket.Delete(w.ctx, "route.t.never", kv.DeleteOptions{})
		testkit.Must(t, err)
		w.expectTimeout(same, "0 applied, 1 behind") // its cursor is past both, and it has that key at that revision
		w.expectTimeout(deleted, "0 applied, 1 behind")

		testkit.Must(t, stale.Close())
		w.node("new", nodeConfig{})
		w.expect(same, nil, "1 applied")
		after, err := Open(w.ctx, w.js, "test")
		testkit.Must(t, err)
		_, err1 := before.Wait(w.ctx, old)
		_, err2 := after.Wait(w.ctx, old)
		_, err3 := after.WaitSince(w.ctx, mark)
		for i, err := range []error{err1, err2, err3} {
			if !errors.Is(err, kv.ErrLogReplaced) {
				t.Errorf("wait %d: %v", i+1, err)
			}
		}
	})
}

func TestNodesOfAMirrorJoinTheOrigin(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		_, err := w.js.CreateKeyValue(w.ctx, jetstream.KeyValueConfig{Bucket: "copy", Mirror: &jetstream.StreamSource{Name: "test"}})
		testkit.Must(t, err)
		w.put("a", "1")
		w.node("leaf", nodeConfig{bucket: "copy"})
		w.expect(w.put("a", "2"), nil, "1 applied")
		deleted, err := w.bucket.Delete(w.ctx, "route.t.a", kv.DeleteOptions{})
		testkit.Must(t, err)
		w.expect(deleted, nil, "1 applied")
	})
}

// The server writes a marker when a key ages out. The nodes keep the row, so they would never serve that as a delete.
func TestWaitSinceLeavesOutAgeOutMarkers(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		w.node("a", nodeConfig{})
		w.expect(w.put("old", "1"), nil, "1 applied")
		mark, err := w.Mark(w.ctx)
		testkit.Must(t, err)
		marker, err := w.js.PublishMsg(w.ctx, &nats.Msg{Subject: "$KV.test.route.t.old", Header: nats.Header{"Nats-Marker-Reason": {"MaxAge"}}})
		testkit.Must(t, err)
		w.put("a", "1")
		if r, err := w.WaitSince(w.ctx, mark); err != nil || len(r.Keys) != 1 {
			t.Fatalf("got %q and %v for the keys %v", r, err, r.Keys)
		}
		if _, err := w.Wait(w.ctx, kv.Revision(marker.Sequence)); err == nil || !strings.Contains(err.Error(), "not the write of a row") {
			t.Errorf("waiting for the marker: %v", err)
		}
	})
}

// A lost roster fills at the pace of the heartbeats. Until it is whole, nodes that it lacks must have time to answer.
func TestARosterIsYoungUntilEveryNodeHasWritten(t *testing.T) {
	for _, nodes := range []int{1, 100, 1000, 100_000} {
		n := node{responder: &responder{}}
		n.status.Nodes = uint64(nodes)
		longest := n.interval() * 6 / 5 // with jitter
		for written := range nodes {
			if age := longest / time.Duration(nodes) * time.Duration(written+1); !young(age, written) {
				t.Fatalf("a roster with %d of %d nodes counts as whole after %v", written, nodes, age)
			}
		}
		if young(2*longest, nodes) {
			t.Errorf("a roster of %d nodes is still young after %v", nodes, 2*longest)
		}
	}
}

func TestWaitRows(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{})
	for _, tenant := range []string{"t", "u"} {
		scope, err := kv.Prefixes("route."+tenant+".", "quota."+tenant+".", "session.", "halted.")
		testkit.Must(t, err)
		w.node(tenant, nodeConfig{Scope: scope, labels: map[string]string{"tenant": tenant}})
	}
	w.put("a", "n")
	routes := []string{"route.t.a", "route.u.a"}
	for _, c := range []struct {
		name       string
		tables     [][]string
		where      []Selector
		want, lack string
	}{
		{"each node serves its part", [][]string{routes, nil}, nil, "2 applied", ""},
		{"one node lacks a table", [][]string{routes, {"quota.v.a", "quota.u.a"}}, nil,
			"1 applied, 1 not following a key", "quota.u.a"},
		{"no scope has a key", [][]string{{"route.t.a", "route.v.a"}}, nil,
			"0 applied, 2 not following a key", "route.v.a"},
		{"no selected scope has a key", [][]string{routes}, []Selector{Where("tenant", "t")},
			"0 applied, 1 not following a key", "route.u.a"},
	} {
		r, err := w.WaitRows(w.ctx, c.tables, c.where...)
		switch {
		case r.String() != c.want, c.lack == "" && err != nil:
			t.Errorf("%s: %v, %v; want %s", c.name, r, err, c.want)
		case c.lack != "" && (!errors.Is(err, ErrNotServed) || r.OutOfScope[0].Key != c.lack):
			t.Errorf("%s: %v, about key %q; want ErrNotServed, about %q", c.name, err, r.OutOfScope[0].Key, c.lack)
		}
	}
}

func TestWaitSinceListsManyWrites(t *testing.T) {
	for _, writes := range []int{200, 1000} {
		natstest.Virtual(t, func(t *testing.T) {
			w := newWorld(t, natskv.BucketConfig{History: 2})
			w.node("a", nodeConfig{})
			mark := testkit.Value(w.Mark(w.ctx))
			for i := range writes {
				w.put(fmt.Sprint("d", i), "1")
			}
			wait := func() (*waiter, kv.LogInfo) {
				waiter := w.newWaiter(nil)
				waiter.from = testkit.Value(mark.position())
				return waiter, testkit.Value(waiter.readHead(w.ctx))
			}

			// One key is written again between the two listings, as on a busy bucket.
			listing, end := wait()
			before := w.js.Conn().Stats().OutMsgs
			testkit.Must(t, listing.readSince(w.ctx, end))
			superseded := listing.writes[7].Revision
			w.put("d7", "2")
			err := listing.run(w.ctx)
			sent, r := w.js.Conn().Stats().OutMsgs-before, listing.report
			if !errors.Is(err, ErrSuperseded) || !slices.Equal(r.Superseded, []uint64{superseded}) {
				t.Errorf("got %v for the revisions %v, want ErrSuperseded for %d", err, r.Superseded, superseded)
			}
			if len(r.Keys) != writes-1 || sent > 100 {
				t.Errorf("got %d keys with %d requests, want %d with at most 100", len(r.Keys), sent, writes-1)
			}

			// Single reads give the same result.
			stream := testkit.Value(w.js.Stream(w.ctx, "KV_test")).CachedInfo().Config
			stream.MaxConsumers = 1
			testkit.Value(w.js.UpdateStream(w.ctx, stream))
			reading, end := wait()
			testkit.Must(t, reading.readSince(w.ctx, end))
			if got := len(reading.report.Keys); !reading.cannotList || got != writes {
				t.Errorf("without a spare consumer: got %d keys, want %d by single reads", got, writes)
			}
		})
	}
}

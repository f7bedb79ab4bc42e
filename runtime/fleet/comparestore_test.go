package fleet

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/fold/recovery/ahead"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
)

// evictAll empties the bucket once the nodes have its rows.
func (w *world) evictAll(nodes ...*testNode) {
	last := testkit.Value(w.bucket.Info(w.ctx)).Last
	for _, n := range nodes {
		testkit.Must(w.t, n.WaitApplied(w.ctx, kv.Revision(last)))
	}
	testkit.Must(w.t, testkit.Value(w.js.Stream(w.ctx, "KV_test")).Purge(w.ctx, jetstream.WithPurgeSequence(last+1)))
}

// miss removes the rows from the first to the last, and records that the node may have missed their revisions.
func miss(t testing.TB, n *testNode, first, last int) {
	b := &store.Batch{Ops: []store.Op{
		{Key: store.MetaKey("complete"), Value: fmt.Append(nil, first)},
		{
			Key:   store.MetaKey(store.MetaPendingAudit),
			Value: kv.PendingAudit{Why: kv.AuditListing, At: uint64(last + 1)}.AppendBytes(nil),
		},
	}}
	for i := first; i <= last; i++ {
		b.Updates = append(b.Updates, kv.Update{Key: routeKey(i), Op: kv.OpDelete})
	}

	n.gate.Lock()
	defer n.gate.Unlock()
	testkit.Must(t, n.store.Apply(t.Context(), b, n.store.Cursor()))
}

func (w *world) compareStore(n *testNode) ahead.Report {
	w.t.Helper()
	source := ahead.Source{Store: n.store, Bucket: w.bucket}
	if fleet := n.Status().Fleet; fleet != nil {
		source.Node = fleet.Name
	}

	r, err := ahead.Of(w.Fleet).CompareStore(w.ctx, source)
	testkit.Must(w.t, err)
	return r
}

func wantPrinted(t testing.TB, what string, got any, want string) {
	t.Helper()
	if text := fmt.Sprint(got); text != want {
		t.Errorf("%s: got %s, want %s", what, text, want)
	}
}

func TestCompareStoreGoesThroughAllDifferences(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{})
	w.fill(500)
	further := w.node("further", nodeConfig{})
	staler := w.node("staler", nodeConfig{})
	w.evictAll(further, staler)
	miss(t, staler, 100, 398)

	r := w.compareStore(further)
	wantPrinted(t, "the further node", r, "{[staler] [] [] [] [] []}")
	wantPrinted(t, "the staler node", w.compareStore(staler).Later,
		"[{further [route.t.100 route.t.101 route.t.102 route.t.103 route.t.104]}]")

	// This delete comes after all the keys in which the store is ahead.
	plant(t, staler, kv.Update{Key: routeKey(99), Op: kv.OpDelete})
	wantPrinted(t, "after a delete", w.compareStore(further).Later, "[{staler [route.t.99]}]")
}

func TestCompareStoreSeesTheDeleteOfABusyNode(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{})
	w.fill(10)
	further := w.node("further", nodeConfig{})
	staler := w.node("staler", nodeConfig{})
	w.evictAll(further, staler)
	miss(t, staler, 8, 9)

	// The further node has deleted row 5, and had settled only revision 2 when it stopped at 9.
	miss(t, further, 9, 9)
	plant(t, further, kv.Update{Key: routeKey(5), Op: kv.OpDelete})
	further.gate.Lock()
	testkit.Must(t, further.store.Apply(t.Context(), &store.Batch{Ops: []store.Op{
		{Key: store.MetaKey("complete"), Value: []byte("2")},
		{Key: store.MetaKey("passed"), Value: []byte("2 9")},
	}}, further.store.Cursor()))
	further.gate.Unlock()

	wantPrinted(t, "the staler node", w.compareStore(staler).Later, "[{further [route.t.5 route.t.8]}]")
	wantPrinted(t, "the further node", w.compareStore(further), "{[staler] [] [{staler [route.t.5]}] [] [] []}")
}

func TestCompareStoreIgnoresChangesThatTheBucketHas(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{})
	w.fill(3)
	stopped := w.node("stopped", nodeConfig{alone: true})
	running := w.node("running", nodeConfig{})
	stopped.gate.Lock()
	defer stopped.gate.Unlock()

	w.putRaw(routeKey(0), string(routeValue(0, "b")))
	w.put("new", "b")
	deleted := testkit.Value(w.bucket.Delete(w.ctx, routeKey(1), kv.DeleteOptions{}))
	testkit.Must(t, running.WaitApplied(w.ctx, deleted))
	wantPrinted(t, "a store that is behind", w.compareStore(stopped), "{[running] [] [] [] [] []}")

	w.evictAll(running)
	wantPrinted(t, "once the delete is evicted", w.compareStore(stopped).Later, "[{running [route.t.1]}]")
}

func TestCompareStoreTellsWhichMissingNodesCount(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{})
	w.fill(3)
	all := w.node("all", nodeConfig{})
	own := w.node("own", scoped(t, "route.t."))
	w.node("same", scoped(t, "route.t.")).kill(t)
	w.node("other", scoped(t, "route.u.")).kill(t)

	ofSite := place{Scope: scopeSum(testkit.Value(kv.Prefixes("route.t."))), Log: 1}
	for _, e := range []entry{{Name: "older", Instance: "A"}, {Name: "site", Instance: "B", place: ofSite}} {
		testkit.Value(w.roster.Put(w.ctx, e.Name, testkit.Value(json.Marshal(e)), kv.PutOptions{}))
	}
	wantPrinted(t, "a store with a scope", w.compareStore(own), "{[] [] [] [older same] [] []}")
	wantPrinted(t, "a store without one", w.compareStore(all), "{[] [] [] [older] [other same] []}")
}

func TestCompareStoreCoversNarrowerScopes(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{})
	w.fill(20)
	all := w.node("all", nodeConfig{})
	narrow := w.node("narrow", scoped(t, "route.t.1"))
	w.evictAll(all, narrow)
	miss(t, all, 18, 19)
	wantPrinted(t, "a node that has missed nothing", w.compareStore(all), "{[] [] [] [] [] []}")

	miss(t, narrow, 19, 19)
	wantPrinted(t, "a node that would take the rows", w.compareStore(all),
		"{[narrow] [{narrow [route.t.18]}] [] [] [] []}")
}

func TestCompareStoreReportsANodeThatStopsAnswering(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{})
	w.fill(3)
	own := w.node("own", nodeConfig{})

	// This node tells its state, and is too busy for a scan.
	self := testkit.Value(Member{Name: "busy"}.entry())
	testkit.Value(w.roster.Put(w.ctx, self.Name, testkit.Value(json.Marshal(self)), kv.PutOptions{}))
	for _, instance := range []string{everyone, self.Instance} {
		testkit.Value(w.js.Conn().Subscribe(w.ask(instance), func(msg *nats.Msg) {
			var q question
			_ = json.Unmarshal(msg.Data, &q)
			a := answer{Instance: self.Instance, Node: self.node(), Failed: q.Kind == askSums}
			_ = msg.Respond(testkit.Value(json.Marshal(a)))
		}))
	}

	if r := w.compareStore(own); !slices.Equal(r.Unfinished, []string{"busy"}) || len(r.Compared) > 0 {
		t.Errorf("got %+v, want the node busy as unfinished", r)
	}
}

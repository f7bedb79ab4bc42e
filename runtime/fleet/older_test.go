package fleet

import (
	"bytes"
	"context"
	"encoding/json"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// olderNode starts a node that knows no heads, no receipts and no questions about served rows.
func (w *world) olderNode(name string, c nodeConfig) *testNode {
	c.alone = true
	n := w.node(name, c)
	self, err := Member{Name: name}.entry()
	testkit.Must(w.t, err)
	r := newResponder(n.Fold, self)
	ctx, stop := context.WithCancel(w.ctx)
	r.start(ctx)
	w.t.Cleanup(func() { stop(); r.wait(w.ctx) })
	for _, instance := range []string{everyone, self.Instance} {
		_, err := n.nc.Subscribe(w.ask(instance), func(msg *nats.Msg) {
			var q question
			if json.Unmarshal(msg.Data, &q) == nil {
				q.Head, q.Served = nil, false
				q.Coverage = false
				if q.Kind == askReceived {
					q.Kind = "unknown"
				}
				msg.Data, _ = json.Marshal(q)
			}
			r.handle(channel{n.nc, "test"}, msg, func(body []byte) {
				_ = msg.Respond(bytes.Replace(body, []byte(`"shows_served"`), []byte(`"unknown"`), 1))
			})
		})
		testkit.Must(w.t, err)
	}
	testkit.Must(w.t, n.nc.FlushWithContext(w.ctx))
	testkit.Must(w.t, w.Create(w.ctx))
	value, err := json.Marshal(self)
	testkit.Must(w.t, err)
	_, err = w.roster.Put(w.ctx, name, value, kv.PutOptions{})
	testkit.Must(w.t, err)
	return n
}

func TestWaitsDecideForOlderNodes(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{})
	w.node("new", nodeConfig{})
	old := w.olderNode("old", nodeConfig{})
	w.expectOf(w.WaitAll, nil, "2 applied")

	w.putRaw("route.t.a", "\xff")
	testkit.Must(t, old.WaitApplied(w.ctx, w.put("b", "1")))
	if r := w.expectOf(w.WaitAll, ErrNotServed, "0 applied, 2 rejected"); r.Rejected[1].Key != "route.t.a" {
		t.Errorf("rejected by %+v", r.Rejected[1])
	}

	since, _ := w.marked()
	old.gate.Lock()
	unlock := sync.OnceFunc(old.gate.Unlock)
	defer unlock()
	w.put("a", "1")
	w.writeOwn()
	w.writeOwn()
	w.expectTimeoutOf(w.WaitAll, "1 applied, 1 behind")
	unlock()
	w.expectOf(since, nil, "2 applied")

	w.keepWriting("route.t.x", "route.t.y", "unknown.key")
	for range 3 {
		w.expectOf(w.WaitAll, nil, "2 applied")
	}
}

// Its cursor has reached the head, but a key that was written since may have had a write that it skipped.
func TestAnOlderNodeMustShowTheKeysWrittenSinceTheHead(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		old := w.olderNode("old", nodeConfig{})
		w.put("gone", "1")
		testkit.Must(t, old.WaitApplied(w.ctx, w.put("a", "1")))
		wait := w.waitAllAt()
		old.gate.Lock()
		unlock := sync.OnceFunc(old.gate.Unlock)
		defer unlock()
		w.put("a", "2")
		_, err := w.bucket.Delete(w.ctx, "route.t.gone", kv.DeleteOptions{})
		testkit.Must(t, err)
		if r := w.expectTimeoutOf(wait, "0 applied, 1 behind"); r.Behind[0].Reason != reasonOlder {
			t.Errorf("behind: %+v", r.Behind)
		}
		unlock()
		w.expectOf(wait, nil, "1 applied")

		testkit.Must(t, w.js.DeleteKeyValue(w.ctx, "test"))
		w.create(natskv.BucketConfig{})
		w.putUpTo(old.Cursor().Revision(), "a", "new")
		w.expectTimeoutOf(w.WaitAll, "0 applied, 1 behind")
	})
}

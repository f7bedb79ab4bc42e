package fleet

import (
	"bytes"
	"context"
	"encoding/json"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/fold/shares"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// oldNode starts the node "old". Its entry in the roster has the place at, and its answers lack some fields.
func (w *world) oldNode(at place, fields ...string) {
	n := w.node("old", nodeConfig{alone: true})
	self := testkit.Value(Member{Name: "old"}.entry())
	self.place = at
	r := newResponder(n.Fold, self)
	ctx, stop := context.WithCancel(w.ctx)
	r.start(ctx)
	w.t.Cleanup(func() { stop(); r.wait(w.ctx) })

	for _, instance := range []string{everyone, self.Instance} {
		testkit.Value(n.nc.Subscribe(w.ask(instance), func(msg *nats.Msg) {
			r.handle(channel{n.nc, "test"}, msg, func(body []byte) {
				for _, field := range fields {
					body = bytes.Replace(body, []byte(`"`+field+`"`), []byte(`"unknown"`), 1)
				}
				_ = msg.Respond(body)
			})
		}))
	}
	testkit.Must(w.t, n.nc.FlushWithContext(w.ctx))
	testkit.Must(w.t, w.Create(w.ctx))
	testkit.Value(w.roster.Put(w.ctx, self.Name, testkit.Value(json.Marshal(self)), kv.PutOptions{}))
}

var allKeysPlace = place{Scope: scopeSum(kv.AllKeys())}

func TestANodeThatIsTooOldIsBehindInAWait(t *testing.T) {
	for name, start := range map[string]func(*world){
		"no answer about the head": func(w *world) { w.oldNode(allKeysPlace, "on_head") },
		"no place in the roster":   func(w *world) { w.oldNode(place{}) },
	} {
		t.Run(name, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				w := newWorld(t, natskv.BucketConfig{})
				w.put("a", "1")
				w.node("new", nodeConfig{})
				start(w)
				if r := w.expectTimeoutOf(w.WaitAll, "1 applied, 1 behind"); r.Behind[0].Reason != reasonTooOld {
					t.Errorf("got the reason %q, want %q", r.Behind[0].Reason, reasonTooOld)
				}
			})
		})
	}
}

func TestANodeThatIsTooOldPassesNoComparison(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		w.put("a", "1")
		own := w.node("own", nodeConfig{})
		w.node("new", nodeConfig{})
		w.oldNode(allKeysPlace, "shows_served", "coverage")

		c := testkit.Value(w.Verify(w.ctx))
		if len(c.Compared) != 2 || len(c.Skipped) != 1 || c.Skipped[0].Name != "old" {
			t.Errorf("Verify has compared %+v and skipped %+v, want it to skip the old node", c.Compared, c.Skipped)
		}
		wantPrinted(t, "the nodes without an answer about a store", w.compareStore(own).Unfinished, "[old]")
	})
}

// Release 9b45f8d3 shows a lost log only in the text of a problem, and earlier ones give no account.
func TestANodeThatIsTooOldHoldsUpARecovery(t *testing.T) {
	n := Node{Name: "n", State: runtime.StateStopped, Applied: 9, Problems: []string{"FoldStopped: log replaced"}}
	n.completeOlder()
	a := &answer{Node: n, Coverage: &coverage{Log: 1, Settled: 9}}

	s := shares.Survey{Nodes: []shares.Node{testkit.Value(standingOf(n, a))}}
	if risks := shares.Divide(s, shares.Progress{}).Risks(); len(s.Sources()) != 0 || len(risks.Undecided) != 1 {
		t.Errorf("got the sources %+v and the risks %+v, want only an undecided node", s.Sources(), risks)
	}

	a.Account = &shares.Account{LastRevision: 9}
	if got := testkit.Value(standingOf(n, a)); got.State != shares.Waits {
		t.Errorf("with an account, got %+v, want a node that waits", got)
	}
}

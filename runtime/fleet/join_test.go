package fleet

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestADeadNodeIsMissingUntilItIsBackOrForgotten(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		w.node("a", nodeConfig{})
		w.node("dead", nodeConfig{}).kill(t)
		w.node("back", nodeConfig{}).kill(t)
		testkit.Must(t, w.node("left", nodeConfig{}).Close())
		rev := w.put("a", "1")
		w.expectTimeout(rev, "1 applied, 2 missing")

		w.node("back", nodeConfig{})
		if r := w.expectTimeout(rev, "2 applied, 1 missing"); r.Missing[0].Name != "dead" || r.Missing[0].Heartbeat.IsZero() {
			t.Errorf("missing: %+v", r.Missing)
		}
		if err := w.Forget(w.ctx, "dead", "a"); err == nil || !strings.Contains(err.Error(), "running") {
			t.Errorf("forgetting a running node: %v", err)
		}
		testkit.Must(t, w.Forget(w.ctx, "dead"))
		w.expect(rev, nil, "2 applied")
		info, err := w.roster.Info(w.ctx)
		testkit.Must(t, err)
		if info.Messages != 2 {
			t.Errorf("the roster has %d messages for 2 nodes", info.Messages)
		}
	})
}

func TestAnInvalidRosterEntryHoldsUpEveryWait(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		w.node("a", nodeConfig{})
		_, err := w.roster.Put(w.ctx, "junk", []byte(`{"name": "junk", "instance": "a.>"}`), kv.PutOptions{})
		testkit.Must(t, err)
		rev := w.put("a", "1")
		w.expectTimeout(rev, "1 applied, 1 missing")
		testkit.Must(t, w.Forget(w.ctx, "junk"))
		w.expect(rev, nil, "1 applied")
	})
}

// The next heartbeat repairs the roster: it creates one that was deleted, and moves a node to its name once that is free.
func TestHeartbeatsRepairTheRoster(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		first, second := w.node("twin", nodeConfig{}), w.node("twin", nodeConfig{})
		testkit.Must(t, first.Close())
		testkit.Must(t, w.js.DeleteKeyValue(w.ctx, "test-fleet"))
		rev := w.put("a", "1")
		if _, err := w.Wait(w.ctx, rev); err == nil && second.Status().Fleet.Error != "" {
			t.Error("yes without a roster")
		}
		testkit.Eventually(t, "the node has its name", func() bool { return second.Status().Fleet.Error == "" })
		w.expect(rev, nil, "1 applied")
		if log := second.log.String(); strings.Count(log, "a heartbeat to the fleet failed") != 1 {
			t.Errorf("want one warning:\n%s", log)
		}
	})
}

func TestTwoNodesWithOneName(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		first := w.node("twin", nodeConfig{labels: map[string]string{"region": "eu"}})
		second := w.node("twin", nodeConfig{})
		rev := w.put("a", "1")
		w.expect(rev, ErrNotServed, "0 applied, 2 with a duplicate name")
		w.expect(rev, ErrNotServed, "0 applied, 2 with a duplicate name", Where("region", "eu"))
		testkit.Eventually(t, "the second node warns", func() bool { return strings.Contains(second.log.String(), "another process has the name") })
		testkit.Must(t, first.Close())
		w.expect(rev, nil, "1 applied")
		testkit.Must(t, second.Close())
		w.expect(rev, ErrNoNodes, "0 applied")
	})
}

func TestANodeJoinsWhenNATSIsBack(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		rev := w.put("a", "1")
		w.srv.Stop()
		n := w.start("a", nodeConfig{})
		if s := n.Status().Fleet; s.Error == "" {
			t.Errorf("without a server: %+v", s)
		}
		testkit.Must(t, w.srv.Restart())
		testkit.Eventually(t, "the node has joined", func() bool { return n.Status().Fleet.Error == "" && w.js.Conn().IsConnected() })
		w.expect(rev, nil, "1 applied")
	})
}

func TestJoinRefusesBadMembers(t *testing.T) {
	many := map[string]string{}
	for i := range maxLabels + 1 {
		many[fmt.Sprint(i)] = ""
	}
	for _, m := range []Member{
		{Name: "a b"}, {Name: "a.>"}, {Name: "a=B"}, {Name: "a..b"}, {Name: "a\n"}, {Name: "_fold.a"}, {Name: strings.Repeat("a", 129)},
		{Name: "a", ForgetAfter: -1}, {Name: "a", Labels: many}, {Name: "a", Labels: map[string]string{"": "b"}}, {Name: "a", Labels: map[string]string{"b": strings.Repeat("c", 129)}},
	} {
		if err := Join(t.Context(), nil, "test", nil, m); err == nil {
			t.Errorf("%+v has joined", m)
		}
	}
}

// No question makes a node write to the bucket, and no message of the fleet has a value.
func TestQuestionsChangeNothingAndRevealNoValue(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		nc := w.js.Conn()
		traffic, err := nc.SubscribeSync("_FOLD.>")
		testkit.Must(t, err)
		w.node("a", nodeConfig{})
		b := w.node("b", nodeConfig{})
		good := w.put("a", "secret")
		w.expect(w.putRaw("route.t.b", "\xffsecret"), ErrNotServed, "0 applied, 2 rejected")
		plant(t, b, kv.Update{Key: "route.t.a", Op: kv.OpPut, Version: kv.Revision(good.Seq()), Value: []byte("secret")})

		for _, body := range []string{"", `{"kind": "status"}`, `{"kind": "sums", "keys": ["z", "a", ""]}`, `{"kind": "list", "from": "z", "to": "a"}`, `{"kind": "serves"}`, `{"kind": 1}`, `{"kind": "new"}`} {
			for _, reply := range []string{"$KV.test.route.t.a", "_FOLD.test.reply.A.B", "_FOLD.test.reply.A"} {
				testkit.Must(t, nc.PublishRequest(w.ask(everyone), reply, []byte(body)))
			}
		}
		testkit.Eventually(t, "the nodes are compared", func() bool { return len(w.verify().Differences) == 1 })
		info, err := w.bucket.Info(w.ctx)
		testkit.Must(t, err)
		if info.Last != 2 {
			t.Errorf("the bucket is at revision %d after 2 writes", info.Last)
		}
		seen, _, err := traffic.Pending()
		if err != nil || seen == 0 {
			t.Fatalf("%d messages of the fleet were seen: %v", seen, err)
		}
		for range seen {
			msg, err := traffic.NextMsgWithContext(w.ctx)
			testkit.Must(t, err)
			if strings.Contains(string(msg.Data), "secret") || strings.HasSuffix(msg.Subject, "A.B") {
				t.Errorf("%s: %s", msg.Subject, msg.Data)
			}
		}
	})
}

// A ping has no budget, so one message must not make every node answer.
func TestNodesIgnoreAPingToAll(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, natskv.BucketConfig{})
		w.node("a", nodeConfig{})
		ctx, in, stop, err := w.listen(w.ctx, everyone)
		testkit.Must(t, err)
		defer stop()
		testkit.Must(t, w.nc.PublishRequest(w.ask(everyone), in.subject, nil))
		testkit.Must(t, in.send(question{Kind: askStatus}, everyone))
		if a, err := in.next(ctx, time.Now().Add(time.Minute)); a == nil || a.Node.Name != "a" {
			t.Errorf("the first answer is %+v and %v, want the status", a, err)
		}
	})
}

func TestANodeRefusesScansThatDoNotFitItsQueue(t *testing.T) {
	r, refused := newResponder(nil, entry{}), 0
	body, err := json.Marshal(question{Kind: askSums})
	testkit.Must(t, err)
	for range 100 {
		r.answer(t.Context(), request{body: body, send: func(answer, int) { refused++ }})
	}
	if refused != 100-cap(r.scans) {
		t.Errorf("%d of 100 refused", refused)
	}
}

func TestABudgetAllowsItsBurstAndThenATenth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, start := budget{burst: 20 * time.Second}, time.Now()
		work := func(seconds int) time.Duration {
			for range seconds {
				began := time.Now()
				time.Sleep(time.Second)
				b.spend(t.Context(), began)
			}
			return time.Since(start)
		}
		if burst, all := work(20), work(100); burst != 20*time.Second || all != 1000*time.Second {
			t.Errorf("20 s of work took %v, and 120 s took %v", burst, all)
		}
	})
}

func TestAStallPutsOffAnswersAndCountsOnlyBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := budget{burst: scanBurst}
		sleepAfter := func(work time.Duration) time.Duration {
			began := time.Now()
			time.Sleep(work)
			b.spend(t.Context(), began)
			return time.Since(began) - work
		}
		stall, next := sleepAfter(time.Hour), sleepAfter(time.Second)
		if stall != time.Minute || next != 9*time.Second {
			t.Errorf("slept for %v after the stall, and for %v after the next answer", stall, next)
		}
	})
	usual, stall := countPause(time.Second), countPause(time.Hour)
	if usual != 49*time.Second || stall != 10*time.Minute {
		t.Errorf("counts pause for %v, and for %v after a stall", usual, stall)
	}
}

func TestHeartbeatsSlowDownWithTheFleet(t *testing.T) {
	for _, nodes := range []uint64{1, 100, 1000, 100_000} {
		n := node{responder: &responder{}}
		n.status.Nodes = nodes
		if rate := float64(nodes) / n.interval().Seconds(); rate > 5 {
			t.Errorf("%d nodes write %.0f heartbeats a second", nodes, rate)
		}
	}
}

func TestConsumersSlowHeartbeatsOnlyUntilTheRosterIsFound(t *testing.T) {
	n := node{responder: &responder{}, origin: &origin{consumers: 300}}
	if got := n.interval(); got != time.Minute {
		t.Errorf("without a roster, the interval is %v", got)
	}
	n.created = time.Now()
	if got := n.interval(); got != minHeartbeat {
		t.Errorf("with an empty roster, the interval is %v", got)
	}
}

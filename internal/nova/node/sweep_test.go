package node

import (
	"context"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/reader"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// abandoned creates a stream with a fence and five frames of 10 kB, and leaves it without a leader.
func abandoned(t *testing.T, srv *natstest.Server, r Retention) {
	t.Helper()
	ctx := testkit.Context(t)
	n, _ := testNodeWith(t, srv, Options{RetainEvery: time.Hour, AckTimeout: testkit.Patience})
	testkit.Must(t, n.Create(ctx, addr, Config{Retention: r}))
	testkit.Value(stream(t, n).Fence(ctx, "owner"))

	for range 5 {
		a := one(string(make([]byte, 10_000)))
		a.Token = "owner"
		testkit.Value(stream(t, n).Append(ctx, a))
	}
	testkit.Must(t, n.Close(ctx))
}

func TestRetentionNeedsNoLeader(t *testing.T) {
	for name, c := range map[string]struct {
		limits Retention
		first  uint64
	}{
		"age":     {Retention{MaxAge: time.Millisecond}, 4},
		"records": {Retention{MaxRecords: 2}, 3},
		"bytes":   {Retention{MaxBytes: 25_000}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			ctx := testkit.Context(t)
			srv := natstest.New(t)
			abandoned(t, srv, c.limits)

			n, _ := testNodeWith(t, srv, Options{RetainEvery: 10 * time.Millisecond, AckTimeout: testkit.Patience})
			s := stream(t, n)
			testkit.Eventually(t, "frames are removed", func() bool { return s.first(ctx, t) >= c.first })
			if first := s.first(ctx, t); first != c.first || n.Leads() != 0 {
				t.Errorf("the first record is %d, with %d leaders; want %d and none", first, n.Leads(), c.first)
			}

			state := testkit.Value(s.ReadState(ctx))
			if state.Tail.SeqNum != 5 || state.Token != "owner" {
				t.Errorf("the next leader has %+v, want tail 5 and the token owner", state)
			}
		})
	}
}

// manualSweeper returns a sweeper whose rounds the test runs, and a function that runs one and counts its requests.
func manualSweeper(t *testing.T, srv *natstest.Server, now func() time.Time) (*sweeper, func() uint64) {
	t.Helper()
	n, nc := testNodeWith(t, srv, Options{RetainEvery: time.Hour, Now: now, AckTimeout: testkit.Patience})
	w := &sweeper{n: n, logs: n.logs, every: time.Hour, peers: peers{nodes: map[string]peer{}}}

	return w, func() uint64 {
		before := nc.Stats().OutMsgs
		w.round()
		return nc.Stats().OutMsgs - before - 1 // the announcement
	}
}

func TestSweepCostsNothingWhileNothingIsDue(t *testing.T) {
	ctx := testkit.Context(t)
	srv := natstest.New(t)
	abandoned(t, srv, Retention{MaxAge: 24 * time.Hour, MaxRecords: 3, MaxBytes: 35_000})

	var ahead atomic.Int64
	w, round := manualSweeper(t, srv, func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) })
	for _, step := range []struct {
		ahead time.Duration
		first uint64
	}{{0, 2}, {25 * time.Hour, 4}} {
		ahead.Store(int64(step.ahead))
		round()
		round()
		if first := stream(t, w.n).first(ctx, t); first != step.first {
			t.Errorf("after %v the first record is %d, want %d", step.ahead, first, step.first)
		}
		if sent := round(); sent != 0 {
			t.Errorf("after %v a round sent %d requests, want none", step.ahead, sent)
		}

		w.listAt = time.Time{}
		if sent := round(); sent != 1 {
			t.Errorf("after %v a round with a listing sent %d requests, want 1", step.ahead, sent)
		}
	}
}

func TestOneNodeSweepsUntilItIsLost(t *testing.T) {
	srv := natstest.New(t)
	abandoned(t, srv, Retention{MaxAge: 24 * time.Hour})
	w, round := manualSweeper(t, srv, nil)
	const lower, higher = "!", "~"

	for _, c := range []struct {
		node, group string
		want        [3]uint64 // listings; no frame is read, since all are young
	}{
		{lower, w.group(), [3]uint64{0, 0, 1}},
		{higher, w.group(), [3]uint64{1, 0, 1}},
		{lower, "another cluster", [3]uint64{1, 0, 1}},
		{lower, "", [3]uint64{1, 0, 1}},
	} {
		w.listAt = time.Time{}
		w.peers.heard(c.node, c.group)
		if got := [3]uint64{round(), round(), round()}; got != c.want {
			t.Errorf("after node %q of group %q, rounds sent %v requests, want %v", c.node, c.group, got, c.want)
		}
	}
}

func TestChangedRetentionTakesEffect(t *testing.T) {
	for _, by := range []string{"leader", "sweeper"} {
		t.Run(by, func(t *testing.T) {
			ctx := testkit.Context(t)
			srv := natstest.New(t)
			abandoned(t, srv, Retention{MaxRecords: 4})
			w, _ := manualSweeper(t, srv, nil)
			s := stream(t, w.n)

			var r retained
			apply := func() {
				if by == "leader" {
					testkit.Must(t, s.retain(ctx, &r))
					return
				}
				w.listAt = time.Time{}
				w.round()
			}
			apply()
			setMaxRecords(ctx, t, w.n.nc, "2")
			apply()

			if first, _, err := reader.Bounds(ctx, s.log); err != nil || first.SeqNum != 3 {
				t.Errorf("the first record is %d, %v; want 3", first.SeqNum, err)
			}
		})
	}
}

func setMaxRecords(ctx context.Context, t *testing.T, nc *nats.Conn, value string) {
	t.Helper()
	js := testkit.Value(jetstream.New(nc))
	config := testkit.Value(js.Stream(ctx, jslog.StreamName(addr))).CachedInfo().Config
	config.Metadata["nova.max_records"] = value
	testkit.Value(js.UpdateStream(ctx, config))
}

func TestMaxBytesRemainIfTwoNodesApplyIt(t *testing.T) {
	ctx := testkit.Context(t)
	srv := natstest.New(t)
	abandoned(t, srv, Retention{MaxBytes: 25_000})
	w, _ := manualSweeper(t, srv, nil)
	s := stream(t, w.n)

	var late retained
	late.observe(testkit.Value(s.log.Usage(ctx)))
	w.round()
	testkit.Must(t, late.apply(ctx, s.log, nil))

	if first := s.first(ctx, t); first != 2 {
		t.Errorf("the first record is %d, want 2", first)
	}
}

func TestIdleLeaderHasNothingDue(t *testing.T) {
	ctx := testkit.Context(t)
	srv := natstest.New(t)
	abandoned(t, srv, Retention{MaxAge: 24 * time.Hour, MaxRecords: 100, MaxBytes: 35_000})
	w, _ := manualSweeper(t, srv, nil)
	s := stream(t, w.n)
	testkit.Value(s.ReadState(ctx))
	if !s.written.Swap(false) {
		t.Error("the takeover did not count as a write")
	}

	var r retained
	s.maintain(ctx, &r)
	if s.written.Load() || r.due(nil) {
		t.Errorf("the leader has more to do after its maintenance: %+v", r)
	}
}

func TestRetainedForgetsAReplacedLog(t *testing.T) {
	old := jslog.Usage{Creation: "a", Retention: Retention{MaxAge: time.Hour}, Frames: 2, LastSeq: 20, Removed: 10}
	for name, c := range map[string]struct {
		change func(*jslog.Usage)
		due    bool
	}{
		"appended":  {func(u *jslog.Usage) { u.LastSeq++ }, false},
		"recreated": {func(u *jslog.Usage) { u.Creation = "b" }, true},
		"restored":  {func(u *jslog.Usage) { u.Removed-- }, true},
		"rewound":   {func(u *jslog.Usage) { u.LastSeq-- }, true},
	} {
		r := retained{usage: old, firstEnds: time.Now().UnixMilli()}
		u := old
		c.change(&u)
		r.observe(u)
		if got := r.due(nil); got != c.due {
			t.Errorf("%s: due is %v, want %v", name, got, c.due)
		}
	}
}

func TestIdlePause(t *testing.T) {
	for streams, want := range map[int]time.Duration{0: 10 * time.Second, 30: time.Minute, 1000: 10 * time.Minute} {
		if got := idlePause(streams, 10*time.Second); got != want {
			t.Errorf("%d streams: got %v, want %v", streams, got, want)
		}
	}
}

func TestFormatOfAnnouncement(t *testing.T) {
	srv := natstest.New(t)
	listener, nc := testNode(t, srv)
	sub := testkit.Value(nc.SubscribeSync("_NOVA.alive"))
	testkit.Must(t, nc.Flush())

	n, _ := testNode(t, srv)
	m := testkit.Value(sub.NextMsgWithContext(testkit.Context(t)))
	for string(m.Data[:len(listener.id)]) == listener.id {
		m = testkit.Value(sub.NextMsgWithContext(testkit.Context(t)))
	}
	testkit.Released(t, "a node's announcement", m.Data, n.id+" $JS.API."+nc.ConnectedServerId())
}

// rewriteReplies makes the sweeper see JetStream's replies as rewrite changes them.
func rewriteReplies(t *testing.T, w *sweeper, rewrite func(reply string) string) {
	ctx := testkit.Context(t)
	nc := w.n.nc
	testkit.Value(nc.Subscribe("proxy.>", func(m *nats.Msg) {
		subject := "$JS.API" + strings.TrimPrefix(m.Subject, "proxy")
		if reply, err := nc.RequestWithContext(ctx, subject, m.Data); err == nil {
			_ = m.Respond([]byte(rewrite(string(reply.Data))))
		}
	}))
	w.logs = jslog.NewClient(nc, testkit.Value(jetstream.NewWithAPIPrefix(nc, "proxy")), testkit.Patience)
}

func TestSweepSkipsAStreamOnlyWhileItIsUnavailable(t *testing.T) {
	ctx := testkit.Context(t)
	srv := natstest.New(t)
	abandoned(t, srv, Retention{MaxRecords: 2})
	w, _ := manualSweeper(t, srv, nil)

	var elected atomic.Bool
	rewriteReplies(t, w, func(reply string) string {
		if !elected.Load() {
			reply = strings.Replace(reply, `"state":`, `"cluster":{"name":"hub"},"state":`, 1)
		}
		return strings.Replace(reply, `"total":1,`, `"total":2,"missing":["NOVA=a=down"],`, 1)
	})

	for _, want := range []uint64{0, 3} {
		w.listAt = time.Time{}
		w.round()
		if first := stream(t, w.n).first(ctx, t); first != want {
			t.Errorf("the first record is %d, want %d", first, want)
		}
		elected.Store(true)
	}
}

func TestSweepWithAFastClockRemovesNothingEarly(t *testing.T) {
	ctx := testkit.Context(t)
	srv := natstest.New(t)
	behind := func() time.Time { return time.Now().Add(-2 * time.Hour) }
	n, _ := testNodeWith(t, srv, Options{RetainEvery: time.Hour, Now: behind, AckTimeout: testkit.Patience})
	testkit.Must(t, n.Create(ctx, addr, Config{Retention: Retention{MaxAge: time.Hour}}))
	for range 3 {
		testkit.Value(stream(t, n).Append(ctx, one("fresh")))
	}

	w, _ := manualSweeper(t, srv, nil)
	times := regexp.MustCompile(`("(?:first_)?ts"):"[^"]*"`)
	rewriteReplies(t, w, func(reply string) string {
		return times.ReplaceAllString(reply, `$1:"`+behind().Format(time.RFC3339)+`"`)
	})
	w.round()

	if first := stream(t, n).first(ctx, t); first != 0 || len(w.streams) != 1 {
		t.Errorf("the first record is %d, with %d streams listed; want 0 and 1", first, len(w.streams))
	}
}

package node

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/reader"
	"github.com/typedfold/fold/internal/nova/sequencer"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/protocol"
)

var addr = nova.Addr{Namespace: "demo", Stream: "events"}

// testNode is a node on a connection of its own. It takes no slow answer for a missing one.
func testNode(t *testing.T, s *natstest.Server) (*Node, *nats.Conn) {
	t.Helper()
	return testNodeWith(t, s, Options{ForwardTimeout: testkit.Patience, RetryFor: testkit.Patience, AckTimeout: testkit.Patience})
}

func testNodeWith(t *testing.T, s *natstest.Server, o Options) (*Node, *nats.Conn) {
	t.Helper()
	nc, err := s.Connect(nats.ReconnectBufSize(-1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	o.Logger = testkit.Logger(t, "nova")
	n, err := New(nc, js, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx := testkit.Context(t)
		if nc.IsConnected() {
			if err := n.Close(ctx); err != nil {
				t.Error(err)
			}
		}
	})
	return n, nc
}

func stream(t *testing.T, n *Node) *Stream {
	t.Helper()
	s, err := n.Stream(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func leads(s *Stream) bool {
	_, here := s.leading()
	return here
}

func one(text string) sequencer.Append {
	return sequencer.Append{Records: []nova.Record{{Body: []byte(text)}}}
}

func texts(t *testing.T, s *Stream) []string {
	t.Helper()
	var all []string
	_, err := reader.Read(t.Context(), s.Log(), reader.Start{}, 0, false, reader.Each(func(r reader.Records) error {
		if r.First != uint64(len(all)) {
			return fmt.Errorf("record %d comes after %d records", r.First, len(all))
		}
		for _, rec := range r.Records {
			all = append(all, string(rec.Body))
		}
		return nil
	}))
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// TestForward: a node that does not lead answers like the leader, and takes over when the leader shuts down or dies.
func TestForward(t *testing.T) {
	ctx := testkit.Context(t)
	srv := natstest.New(t)
	a, connA := testNode(t, srv)
	b, _ := testNode(t, srv)
	c, _ := testNode(t, srv)
	if err := a.Create(ctx, addr, jslog.Config{Memory: true}); err != nil {
		t.Fatal(err)
	}
	if _, err := stream(t, a).Append(ctx, one("0")); err != nil {
		t.Fatal(err)
	}
	r, err := stream(t, b).Append(ctx, one("1"))
	if err != nil || r.Start.SeqNum != 1 {
		t.Fatalf("through another node: %+v, %v", r, err)
	}
	if who, _ := stream(t, b).Leader(ctx); who != a.ID() {
		t.Fatalf("%s leads, not %s", who, a.ID())
	}
	match := one("x")
	match.HasMatch, match.Match = true, 1
	if _, err := stream(t, b).Append(ctx, match); err == nil {
		t.Fatal("a miss through another node was no error")
	} else if miss := nova.As(err, nova.CodeMissed); miss == nil || miss.Tail.SeqNum != 2 {
		t.Fatalf("a miss through another node: %v", err)
	}
	if tail, err := stream(t, b).Fence(ctx, "g1"); err != nil || tail.SeqNum != 2 {
		t.Fatalf("%+v, %v", tail, err)
	}
	if _, err := stream(t, b).OpenSession(ctx, "other"); err == nil {
		t.Fatal("a session with another token was opened")
	} else if out := nova.As(err, nova.CodeFenced); out == nil || out.Installed != "g1" {
		t.Fatal(err)
	}
	session, err := stream(t, b).OpenSession(ctx, "g1")
	if err != nil {
		t.Fatal(err)
	}
	results := make(chan sequencer.Result, 200)
	for i := range 100 {
		if err := session.Submit(ctx, one(fmt.Sprint(i+2)).Records, new(uint64(i+2)), func(r sequencer.Result) { results <- r }); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 100 {
		if r := testkit.Receive(t, "the result of a batch", results); r.Err != nil || r.Start.SeqNum != uint64(i+2) {
			t.Fatalf("batch %d of a session: %+v", i, r)
		}
	}
	if _, err := stream(t, c).Fence(ctx, "g2"); err != nil {
		t.Fatal(err)
	}
	if err := session.Submit(ctx, one("stale").Records, nil, func(r sequencer.Result) { results <- r }); err != nil {
		t.Fatal(err)
	}
	if r := testkit.Receive(t, "the result of a batch", results); nova.As(r.Err, nova.CodeFenced) == nil {
		t.Fatalf("an append of a superseded session: %+v", r)
	}
	session.Close()

	// A request that NATS still routes to a node that is gone has an unknown outcome.
	forgotten := func(n *Node) {
		t.Helper()
		subject := stream(t, b).subject(n.ID())
		testkit.Eventually(t, "NATS forgets the leader", func() bool {
			return !natstest.Raw(srv).GlobalAccount().SubscriptionInterest(subject)
		})
	}
	connA.Close() // as if the process were killed
	forgotten(a)
	g2 := one("102")
	g2.Token = "g2"
	g2.HasMatch, g2.Match = true, 102
	if r, err = stream(t, c).Append(ctx, g2); err != nil || r.Start.SeqNum != 102 {
		t.Fatalf("after the leader's death: %+v, %v", r, err)
	}
	if err := c.Close(ctx); err != nil {
		t.Fatal(err)
	}
	forgotten(c)
	g2 = one("103")
	g2.Append = protocol.Append{Token: "g2"}
	if r, err = stream(t, b).Append(ctx, g2); err != nil || r.Start.SeqNum != 103 {
		t.Fatalf("after the leader's end: %+v, %v", r, err)
	}
	for i, text := range texts(t, stream(t, b)) {
		if text != fmt.Sprint(i) {
			t.Fatalf("record %d is %q", i, text)
		}
	}
}

// TestImpatientCallers: callers that give up early don't make the leader count as dead. No answer within ForwardTimeout does.
func TestImpatientCallers(t *testing.T) {
	n, nc := testNode(t, natstest.New(t, natstest.Options{}))
	if err := n.Create(t.Context(), addr, jslog.Config{Memory: true}); err != nil {
		t.Fatal(err)
	}
	s := stream(t, n)
	sub, err := nc.SubscribeSync(s.subject("silent"))
	if err != nil {
		t.Fatal(err)
	}
	s.remote = "silent"
	for range maxTimeouts {
		left, leave := context.WithCancel(t.Context())
		defer leave()
		go func() {
			if _, err := sub.NextMsg(testkit.Patience); err == nil {
				leave()
			}
		}()
		if _, err := (remote{s, "silent"}).ReadState(left); err == nil {
			t.Fatal("nobody answers")
		}
	}
	if s.timeouts != 0 {
		t.Errorf("%d callers that left count", s.timeouts)
	}
	n.o.ForwardTimeout = time.Millisecond // only for requests that nobody answers
	for i := range maxTimeouts {
		if _, err := (remote{s, "silent"}).ReadState(t.Context()); err == nil {
			t.Fatal("nobody answers")
		}
		if s.timeouts != i+1 {
			t.Errorf("%d of %d requests without an answer count", s.timeouts, i+1)
		}
	}
	n.o.ForwardTimeout = testkit.Patience
	if st, err := s.ReadState(t.Context()); err != nil || !leads(s) {
		t.Errorf("the node that doesn't answer is not followed: %+v, %v", st, err)
	}
}

// TestTakeoversAtOnce: two nodes use leaderless streams at the same time, and the loser of each race forwards to the winner.
func TestTakeoversAtOnce(t *testing.T) {
	s := natstest.New(t)
	ctx := testkit.Context(t)
	a, _ := testNode(t, s)
	b, _ := testNode(t, s)
	for i := range 20 {
		at := nova.Addr{Namespace: "demo", Stream: fmt.Sprint("s", i)}
		if err := a.Create(ctx, at, jslog.Config{Memory: true}); err != nil {
			t.Fatal(err)
		}
		errs := make(chan error, 2)
		for _, n := range []*Node{a, b} {
			st, err := n.Stream(ctx, at)
			if err != nil {
				t.Fatal(err)
			}
			go func() {
				_, err := st.Append(ctx, one("x"))
				errs <- err
			}()
		}
		for range 2 {
			if err := testkit.Receive(t, "an append returns", errs); err != nil {
				t.Fatalf("stream %d: %v", i, err)
			}
		}
	}
}

// TestLeadAgain: a node that leads a stream again, just after its previous leader ended, does not also answer for that leader.
func TestLeadAgain(t *testing.T) {
	ctx := testkit.Context(t)
	n, _ := testNode(t, natstest.New(t, natstest.Options{}))
	if err := n.Create(ctx, addr, jslog.Config{Memory: true}); err != nil {
		t.Fatal(err)
	}
	s := stream(t, n)
	// This is the state that lead leaves before the leader's end is noticed.
	v, err := s.serve()
	if err != nil {
		t.Fatal(err)
	}
	l, err := sequencer.Start(ctx, sequencer.OfJetStream(s.log), n.leaderOptions(v))
	if err != nil {
		t.Fatal(err)
	}
	v.begin(l)
	s.leader, s.serves = l, v
	if err := l.Stop(ctx); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Append(ctx, one("a")); err != nil {
		t.Fatal(err)
	}
	if v.sub.IsValid() {
		t.Error("the leader that has ended answers still")
	}
}

// TestSessionEndsWithABatch: a batch that could not be handed over ends its session, here and at another node.
func TestSessionEndsWithABatch(t *testing.T) {
	ctx := testkit.Context(t)
	n, _ := testNode(t, natstest.New(t, natstest.Options{}))
	if err := n.Create(ctx, addr, jslog.Config{Memory: true}); err != nil {
		t.Fatal(err)
	}
	s := stream(t, n)
	here, err := s.OpenSession(ctx, "")
	if err != nil {
		t.Fatal(err)
	}
	left, leave := context.WithCancel(ctx)
	leave()
	done := make(chan sequencer.Result, 1)
	submit := func(ctx context.Context, records []nova.Record) error {
		return here.Submit(ctx, records, nil, func(r sequencer.Result) { done <- r })
	}
	if err := submit(ctx, one("a").Records); err != nil {
		t.Fatal(err)
	}
	if r := testkit.Receive(t, "the result of a batch", done); r.Err != nil {
		t.Error(r.Err)
	}
	if err := submit(left, one("b").Records); err == nil {
		t.Error("a batch is handed over though its caller has left")
	}
	if err := submit(ctx, one("c").Records); nova.As(err, nova.CodeUnavailable) == nil {
		t.Errorf("a batch behind one that was not handed over: %v", err)
	}

	s.mu.Lock()
	v, l := s.serves, s.leader
	s.mu.Unlock()
	batch := func(index string) *nats.Msg {
		m, err := remote{s, n.id}.batch(opBatch, &frame.Batch{Records: one("d").Records})
		if err != nil {
			t.Fatal(err)
		}
		m.Header[hdrSession], m.Header[hdrIndex] = []string{"x"}, []string{index}
		return m
	}
	invalid := batch("0")
	invalid.Data = []byte("no frame")
	for what, first := range map[string]func(){
		"not handed over": func() { v.append(left, l, batch("0")) },
		"invalid":         func() { v.append(ctx, l, invalid) },
	} {
		v.mu.Lock()
		v.sessions["x"] = &hostedSession{}
		v.mu.Unlock()
		first()
		for _, index := range []string{"0", "1"} {
			v.append(ctx, l, batch(index))
		}
		if st, err := s.ReadState(ctx); err != nil || st.Tail.SeqNum != 1 {
			t.Errorf("behind a batch that was %s: the tail is %d, %v", what, st.Tail.SeqNum, err)
		}
	}
}

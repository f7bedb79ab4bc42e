package server

import (
	"context"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/node"
	"github.com/typedfold/fold/internal/testkit"
)

// TestALinkThatIsDeadIsNoticed: the connection is pinged often unless the options override that, and nothing is ever buffered for
// a reconnect.
func TestALinkThatIsDeadIsNoticed(t *testing.T) {
	for _, c := range []struct {
		own      []nats.Option
		interval time.Duration
		pings    int
	}{
		{nil, 2 * time.Second, 75},
		{[]nats.Option{nats.PingInterval(time.Minute), nats.MaxPingsOutstanding(5), nats.ReconnectBufSize(1 << 20)}, time.Minute, 5},
	} {
		o := nats.GetDefaultOptions()
		for _, set := range (Config{Connect: c.own}).options() {
			if err := set(&o); err != nil {
				t.Fatal(err)
			}
		}
		if o.PingInterval != c.interval || o.MaxPingsOut != c.pings || o.ReconnectBufSize != -1 || o.MaxReconnect != -1 {
			t.Errorf("%v and %d pings, a buffer of %d, %d reconnects", o.PingInterval, o.MaxPingsOut, o.ReconnectBufSize, o.MaxReconnect)
		}
	}
}

// TestAnUnauthenticatedCallerMayDoNothing: with Auth, a path that forgets to authenticate is refused.
func TestAnUnauthenticatedCallerMayDoNothing(t *testing.T) {
	a, err := NewAuth(Grant{Name: "n", Token: "t", Namespaces: map[string][]Verb{"*": verbs}})
	if err != nil {
		t.Fatal(err)
	}
	guarded, open := newServer(nil, Options{Auth: a}), newServer(nil, Options{})
	known, err := a.authenticate("Bearer t")
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range verbs {
		if guarded.authorize(context.Background(), v, "demo") == nil || (caller{}).may(v, "demo") {
			t.Errorf("nobody may %s", v)
		}
		if err := guarded.authorize(context.WithValue(context.Background(), callerKey{}, known), v, "demo"); err != nil {
			t.Errorf("%s: %v", v, err)
		}
		if err := open.authorize(context.Background(), v, "demo"); err != nil {
			t.Errorf("without Auth, %s: %v", v, err)
		}
	}
}

// TestAnEventStreamsErrorIsAWholeProblem: the error has the same fields as an ordinary response.
func TestAnEventStreamsErrorIsAWholeProblem(t *testing.T) {
	w := httptest.NewRecorder()
	w.Header().Set(RequestIDHeader, "r1")
	e := &events{w: w}
	e.fail(node.ErrorOf(nova.OutOfRange(1, nova.Position{SeqNum: 3, Timestamp: 4}, nova.Position{SeqNum: 7, Timestamp: 8})))
	const data = "data: {\"code\":\"out_of_range\",\"message\":\"record 1 is out of range: the stream starts at 3 and its tail is 7\"," +
		"\"tail\":{\"seq_num\":7,\"timestamp\":8},\"first\":{\"seq_num\":3,\"timestamp\":4},\"request_id\":\"r1\"}\n\n"
	const want = "event: problem\n" + data + "event: error\n" + data
	if got := w.Body.String(); got != want {
		t.Errorf("%q\nnot\n%q", got, want)
	}
}

func TestReconnectsBackOffUnlessTheCallerSetsThePause(t *testing.T) {
	pauseWith := func(own ...nats.Option) nats.ReconnectDelayHandler {
		o := nats.GetDefaultOptions()
		for _, option := range (Config{Connect: own}).options() {
			testkit.Must(t, option(&o))
		}
		return o.CustomReconnectDelayCB
	}
	if pauseWith(nats.ReconnectWait(nats.DefaultReconnectWait)) != nil || pauseWith(nats.ReconnectJitter(0, 0)) != nil {
		t.Error("got a backoff, want the caller's pause")
	}
	pause := pauseWith()
	if pause == nil {
		t.Fatal("got the fixed pause of nats.go, want a backoff")
	}
	for round, most := range map[int]time.Duration{1: time.Second / 10, 2: time.Second / 5, 1000: 2 * time.Second} {
		if got := pause(round); got < most/2 || got > most {
			t.Errorf("round %d: got %v, want %v to %v", round, got, most/2, most)
		}
	}
}

package node

import (
	"bytes"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// cutter is a dialer whose connection is lost once, in place of the first write that contains the text at.
type cutter struct {
	at      string
	forGood bool
	cut     atomic.Bool
}

func (d *cutter) Dial(network, address string) (net.Conn, error) {
	if d.forGood && d.cut.Load() {
		return nil, net.ErrClosed
	}
	c, err := net.Dial(network, address)
	return cutConn{c, d}, err
}

type cutConn struct {
	net.Conn
	d *cutter
}

func (c cutConn) Write(p []byte) (int, error) {
	if c.d.at != "" && bytes.Contains(p, []byte(c.d.at)) && !c.d.cut.Swap(true) {
		return len(p), c.Close()
	}
	return c.Conn.Write(p)
}

// cutPair is like pair, with dialers, and with timeouts that outlast the test.
func cutPair(t *testing.T, ofLeader, ofOther *cutter) (leader, other *Stream) {
	srv := natstest.New(t)
	open := func(d *cutter) *Node {
		soon := nats.CustomReconnectDelay(func(int) time.Duration { return 10 * time.Millisecond })
		nc := testkit.Value(srv.Connect(nats.ReconnectBufSize(-1), nats.SetCustomDialer(d), soon))
		t.Cleanup(nc.Close)
		o := Options{ForwardTimeout: time.Hour, AckTimeout: time.Hour, Logger: testkit.Logger(t, "nova")}
		n := testkit.Value(New(nc, testkit.Value(jetstream.New(nc)), o))
		if !d.forGood {
			t.Cleanup(func() { _ = n.Close(testkit.Context(t)) }) // fails if the other node has taken over
		}
		return n
	}
	a, b := open(ofLeader), open(ofOther)
	testkit.Must(t, a.Create(testkit.Context(t), addr, Config{Memory: true}))
	testkit.Value(stream(t, a).ReadState(testkit.Context(t))) // it leads
	return stream(t, a), stream(t, b)
}

func TestALostConnectionEndsAForwardedAppend(t *testing.T) {
	t.Parallel()
	const record, response = "the record", `"End":{"SeqNum":1`
	for _, call := range []string{"single", "session"} {
		for name, dialers := range map[string][2]*cutter{
			"the forwarder reconnects": {{}, {at: record}},
			"the leader reconnects":    {{at: response}, {}},
			"the leader stays away":    {{at: record, forGood: true}, {}},
		} {
			t.Run(call+"/"+name, func(t *testing.T) {
				ctx := testkit.Context(t)
				_, other := cutPair(t, dialers[0], dialers[1])
				ended := make(chan error, 1)
				if call == "session" {
					s := testkit.Value(other.OpenSession(ctx, ""))
					defer s.Close()
					testkit.Must(t, s.Submit(ctx, one(record).Records, nil, func(r Result) { ended <- r.Err }))
				} else {
					go func() {
						_, err := other.Append(t.Context(), one(record))
						ended <- err
					}()
				}
				err := testkit.Receive(t, "the result of the append", ended)
				if e := nova.As(err, nova.CodeUnavailable); e == nil || !e.Indefinite() {
					t.Errorf("got %v, want an unknown outcome", err)
				}
				testkit.Retry(t, func() error {
					_, err := other.Append(ctx, one("next"))
					return err
				})
			})
		}
	}
}

func TestALeaderResendsItsFrameAfterAReconnect(t *testing.T) {
	t.Parallel()
	leader, _ := cutPair(t, &cutter{at: "the record"}, &cutter{})
	_, err := leader.Append(testkit.Context(t), one("the record"))
	if got := texts(t, leader); err != nil || !slices.Equal(got, []string{"the record"}) {
		t.Errorf("got %q and error %v, want the record once", got, err)
	}
}

package node

import (
	"encoding/json"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

const farDelay = 10 * time.Millisecond

// farNode returns a node on virtual time that receives everything late, and a function that ends it as a server does.
func farNode(t *testing.T, s *natstest.Server) (n *Node, stop func()) {
	t.Helper()
	late := s.Tap(nil, func([]byte) { time.Sleep(farDelay) })
	nc := testkit.Value(nats.Connect("", late, nats.ReconnectBufSize(-1)))
	n = testkit.Value(New(nc, testkit.Value(jetstream.New(nc)), Options{Logger: testkit.Logger(t, "nova")}))
	stop = sync.OnceFunc(func() {
		if err := n.Close(testkit.Context(t)); err != nil {
			t.Error(err)
		}
		nc.Close()
	})
	t.Cleanup(stop)
	return n, stop
}

func TestCallsThroughAnotherNodeSucceedWhileTheLeaderStops(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		ctx, srv := testkit.Context(t), natstest.New(t)
		a, stop := farNode(t, srv)
		b, _ := testNodeWith(t, srv, Options{})
		testkit.Must(t, a.Create(ctx, addr, jslog.Config{Memory: true}))
		testkit.Value(stream(t, a).Append(ctx, one("0")))
		s, batches := stream(t, b), open(ctx, t, b, "")
		var wg sync.WaitGroup
		for name, call := range map[string]func() error{
			"append": func() error { _, err := s.Append(ctx, one("x")); return err },
			"fence":  func() error { _, err := s.Fence(ctx, ""); return err },
			"elect":  func() error { _, err := s.Elect(ctx, Ballot{}); return err },
			"tail":   func() error { _, err := s.ReadState(ctx); return err },
			"open": func() error {
				opened, err := s.OpenSession(ctx, "")
				if err == nil {
					opened.Close()
				}
				return err
			},
		} {
			wg.Go(func() {
				for !leads(s) {
					if err := call(); err != nil {
						t.Errorf("%s: %v", name, err)
						return
					}
				}
			})
		}
		wg.Go(func() { // it sends on after the session's end, as if that message were still on its way
			for range 100 {
				wg.Add(1)
				err := batches.Submit(ctx, one("y").Records, nil, func(r Result) {
					defer wg.Done()
					if r.Err != nil && ErrorOf(r.Err).Outcome != nova.NothingWritten {
						t.Errorf("a batch of a session: %v", r.Err)
					}
				})
				if err != nil {
					wg.Done()
					return
				}
				time.Sleep(farDelay / 2)
			}
		})
		time.Sleep(5 * farDelay)
		stop()
		wg.Wait()
	})
}

func TestCloseWaitsForTheCallsThatItForwards(t *testing.T) {
	for _, inSession := range []bool{false, true} {
		natstest.Virtual(t, func(t *testing.T) {
			ctx, srv := testkit.Context(t), natstest.New(t)
			a, _ := testNodeWith(t, srv, Options{})
			b, stop := farNode(t, srv)
			testkit.Must(t, a.Create(ctx, addr, jslog.Config{Memory: true}))
			testkit.Value(stream(t, a).Append(ctx, one("0")))
			s, batches, results := stream(t, b), open(ctx, t, b, ""), make(chan error, 1)
			if inSession {
				testkit.Must(t, batches.Submit(ctx, one("1").Records, nil, func(r Result) { results <- r.Err }))
			} else {
				go func() {
					_, err := s.Append(ctx, one("1"))
					results <- err
				}()
			}
			time.Sleep(time.Millisecond)
			stop()
			if err := testkit.Receive(t, "the result", results); err != nil {
				t.Errorf("in a session %v: %v", inSession, err)
			}
			if _, err := s.Append(ctx, one("2")); err == nil || ErrorOf(err).Outcome != nova.NothingWritten {
				t.Errorf("after Close: %v", err)
			}
		})
	}
}

// A NATS cluster drops a request that meets the end of its subscription. So an idle node must not send one later, and a
// request that was sent before the node knew must be answered.
func TestNoRequestMeetsTheEndOfTheSubscription(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		ctx, srv := testkit.Context(t), natstest.New(t)
		a, stop := farNode(t, srv)
		b, nc := testNodeWith(t, srv, Options{})
		testkit.Must(t, a.Create(ctx, addr, jslog.Config{Memory: true}))
		testkit.Value(stream(t, a).Append(ctx, one("0")))
		s := stream(t, b)
		testkit.Value(s.Append(ctx, one("1")))
		var stopping sync.WaitGroup
		stopping.Go(stop)
		defer stopping.Wait()
		time.Sleep(10 * farDelay)
		s.mu.Lock()
		known := s.remote
		s.mu.Unlock()
		if known != "" {
			t.Error("the idle node would send its next request to the node that has stopped")
		}
		reply, err := nc.RequestMsgWithContext(ctx, remote{s, a.ID()}.message(opReadState, nil))
		testkit.Must(t, err)
		var got response
		if err := json.Unmarshal(reply.Data, &got); err != nil || got.Kind != kindSuperseded {
			t.Errorf("a late request got %s: %v", reply.Data, err)
		}
	})
}

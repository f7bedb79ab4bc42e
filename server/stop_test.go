package server_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/typedfold/fold/client"
	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
	"github.com/typedfold/fold/gen/go/nova/v1/novav1connect"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/server"
)

// deafConn is a connection that reads nothing more once deaf is set, until its test ends.
type deafConn struct {
	net.Conn
	deaf *atomic.Bool
	ctx  context.Context
}

func (c deafConn) Read(p []byte) (int, error) {
	if c.deaf.Load() {
		<-c.ctx.Done()
		return 0, net.ErrClosed
	}
	return c.Conn.Read(p)
}

func TestNoClientHoldsUpShutdown(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		ctx := testkit.Context(t)
		r := serve(t, natstest.New(t), server.Options{})
		r.create(ctx)
		large := &novav1.AppendRequest{Addr: addr, Batch: batch(strings.Repeat("x", 100<<10))}
		for range 3 {
			testkit.Value(r.rpc().Append(ctx, connect.NewRequest(large)))
		}
		// slow returns a client that reads no body. One that is deaf stops reading its socket too.
		slow := func(h2 bool, deaf *atomic.Bool) *http.Client {
			transport := &http.Transport{
				Protocols: new(http.Protocols), HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: 1 << 10},
				DialContext: func(dialing context.Context, network, address string) (net.Conn, error) {
					c, err := r.dial(dialing, network, address)
					return deafConn{c, deaf, ctx}, err
				},
			}
			transport.Protocols.SetHTTP1(!h2)
			transport.Protocols.SetUnencryptedHTTP2(h2)
			return &http.Client{Transport: transport}
		}
		var deaf atomic.Bool
		var never atomic.Bool
		for i, c := range []*http.Client{slow(false, &never), slow(true, &never), slow(true, &deaf)} {
			for _, accept := range []string{"text/event-stream", "application/json"} {
				q := testkit.Value(http.NewRequestWithContext(ctx, http.MethodGet, r.at+records+"?seq_num=0", nil))
				q.Header.Set("Accept", accept)
				a := testkit.Value(c.Do(q))
				defer func() { _ = a.Body.Close() }()
				if a.StatusCode != http.StatusOK {
					t.Fatal(a.Status)
				}
			}
			rpc := novav1connect.NewDataPlaneServiceClient(c, r.at, connect.WithAcceptCompression("gzip", nil, nil))
			read := testkit.Value(rpc.Read(ctx, connect.NewRequest(&novav1.ReadRequest{Addr: addr, Follow: true})))
			defer func() { _ = read.Close() }()
			if i == 0 {
				continue // a session needs HTTP/2
			}
			session := rpc.AppendSession(ctx)
			defer func() { _, _ = session.CloseRequest(), session.CloseResponse() }()
			testkit.Must(t, session.Send(&novav1.AppendSessionRequest{
				Message: &novav1.AppendSessionRequest_Open_{Open: &novav1.AppendSessionRequest_Open{Addr: addr}},
			}))
			for range 100 {
				testkit.Must(t, session.Send(&novav1.AppendSessionRequest{
					Message: &novav1.AppendSessionRequest_Batch{Batch: batch("x")},
				}))
			}
		}
		time.Sleep(time.Second) // until every handler is blocked
		deaf.Store(true)
		if err := r.srv.Shutdown(testkit.Within(t, 3*time.Second)); err != nil {
			t.Errorf("Shutdown did not end within 3 s: %v", err)
		}
	})
}

func TestARequestOnItsWayAtShutdownIsAnswered(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		ctx := testkit.Context(t)
		r := serve(t, natstest.New(t), server.Options{})
		r.create(ctx)
		c := testkit.Value(r.dial(ctx, "", ""))
		defer func() { _ = c.Close() }()
		in := bufio.NewReader(c)
		post := func() (*http.Response, string) {
			body := strings.NewReader(`{"records":[{"body_text":"x"}]}`)
			q := testkit.Value(http.NewRequestWithContext(ctx, http.MethodPost, r.at+records, body))
			q.Header.Set("Content-Type", "application/json")
			testkit.Must(t, q.Write(c))
			a, err := http.ReadResponse(in, q)
			testkit.Must(t, err)
			defer func() { _ = a.Body.Close() }()
			return a, string(testkit.Value(io.ReadAll(a.Body)))
		}
		post()
		var stopping sync.WaitGroup
		stopping.Go(r.shutdown)
		defer stopping.Wait()
		time.Sleep(100 * time.Millisecond)
		if a, body := post(); !a.Close || !strings.Contains(body, `"outcome":"nothing_written"`) {
			t.Errorf("%s, closes %v: %s", a.Status, a.Close, body)
		}
	})
}

// TestRollingRestarts replaces two servers in turn. The one that stops leads the streams, and clients call the other.
func TestRollingRestarts(t *testing.T) {
	t.Parallel()
	ctx, s := testkit.Context(t), natstest.New(t)
	const oneShot, fenced, produced = "nova://demo/one-shot", "nova://demo/fenced", "nova://demo/produced"
	clientOf := func(r *running) *client.Client { return testkit.Value(client.New(r.at)) }
	leader := serve(t, s, server.Options{})
	c := clientOf(leader)
	for _, a := range []string{oneShot, fenced, produced} {
		testkit.Must(t, c.CreateStream(ctx, a, client.StreamConfig{Memory: true}))
		testkit.Value(c.Tail(ctx, a))
	}
	var appended, fences, sent uint64
	for range testkit.Rounds(50) {
		other := serve(t, s, server.Options{})
		c = clientOf(other)
		p := testkit.Value(c.OpenStream(ctx, produced, client.WithLinger(0)))
		writers := map[*uint64]func(n uint64) error{
			&appended: func(n uint64) error {
				_, err := c.AppendMatch(ctx, oneShot, n, client.Record{Body: fmt.Append(nil, n)})
				return err
			},
			&fences: func(n uint64) error {
				_, err := c.Fence(ctx, fenced, fmt.Sprint("token-", n))
				return err
			},
			&sent: func(n uint64) error {
				_, err := p.Append(ctx, client.Record{Body: fmt.Append(nil, n)})
				return err
			},
		}
		var wg, busy sync.WaitGroup
		for n, write := range writers {
			busy.Add(1)
			wg.Go(func() {
				begun := sync.OnceFunc(busy.Done)
				defer begun()
				for other.srv.Stats().Leads < len(writers) && ctx.Err() == nil && !t.Failed() {
					if err := write(*n); err == nil {
						*n++
						begun()
					} else if !errors.Is(err, client.ErrUnavailable) || errors.Is(err, client.ErrOutcomeUnknown) {
						t.Errorf("write %d: %v", *n, err)
					}
				}
			})
		}
		busy.Wait()
		leader.shutdown()
		wg.Wait()
		testkit.Must(t, p.Close(ctx))
		leader = other
	}
	for a, want := range map[string]uint64{oneShot: appended, produced: sent} {
		var n uint64
		for record, err := range c.Read(ctx, a, client.ReadOptions{}) {
			if err != nil || string(record.Body) != fmt.Sprint(n) {
				t.Fatalf("record %d of %s is %q: %v", n, a, record.Body, err)
			}
			n++
		}
		if n != want {
			t.Errorf("%s has %d records, and %d were acknowledged", a, n, want)
		}
	}
}

package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/hashicorp/yamux"

	"github.com/typedfold/fold/examples/routes/tunnel/gen/ingress/v1/ingressv1fold"
)

const (
	brokenOff  = "broken off"
	badGateway = "502 Bad Gateway"
)

// An idleCall is a request whose client has sent one message, and keeps its side open.
type idleCall struct {
	site        *site
	service     *httptest.Server
	handler     pause // the service waits here before it ends the call
	session     *yamux.Session
	killService context.CancelFunc
	stopAgent   context.CancelFunc

	result       chan string   // what the client gets in the end
	serviceEnded chan struct{} // closes when the service's request ends
}

type callKind struct {
	http2       bool
	contentType string
	answered    bool // the response begins before the call goes idle
}

func startIdleCall(t *testing.T, kind callKind) *idleCall {
	c := &idleCall{
		site:         newSite(t),
		handler:      newPause(t),
		result:       make(chan string, 1),
		serviceEnded: make(chan struct{}),
	}
	c.startService(t, kind)
	c.startAgent(t)

	body, sender := io.Pipe()
	context.AfterFunc(t.Context(), func() { _ = sender.Close() })
	go fmt.Fprint(sender, "x")

	// The request has no deadline, since that would end it too.
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, c.site.url, body)
	must(t, err)
	req.Host = shop
	req.Header.Set("Content-Type", kind.contentType)

	client := &http.Transport{Protocols: new(http.Protocols)}
	client.Protocols.SetHTTP1(!kind.http2)
	client.Protocols.SetUnencryptedHTTP2(kind.http2)
	t.Cleanup(client.CloseIdleConnections)

	begun := make(chan struct{})
	go func() {
		resp, err := client.RoundTrip(req)
		close(begun)
		c.result <- outcome(resp, err)
	}()

	receive(t, "the call to reach the service", c.handler.reached)
	if kind.answered {
		receive(t, "the start of the response", begun)
	}
	return c
}

func (c *idleCall) startService(t *testing.T, kind callKind) {
	killed, kill := context.WithCancel(t.Context())
	c.killService = kill

	c.service = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		_ = http.NewResponseController(w).EnableFullDuplex()
		_, _ = io.CopyN(io.Discard, req.Body, 1)
		go func() {
			_, _ = io.Copy(io.Discard, req.Body)
			close(c.serviceEnded)
		}()

		status := "Grpc-Status" // without a message, gRPC sends it as a header
		if kind.answered {
			status = http.TrailerPrefix + status
			fmt.Fprint(w, "first")
			w.(http.Flusher).Flush()
		}
		c.handler.hold()
		w.Header().Set(status, "5")
	}))
	c.service.Config.Protocols = serverProtocols()
	c.service.Config.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		context.AfterFunc(killed, func() { _ = conn.Close() })
		return ctx
	}
	c.service.Start()
	t.Cleanup(c.service.Close)
}

func (c *idleCall) startAgent(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	c.stopAgent = stop

	a := agent{router: c.site.url, host: shop, token: "old", origin: c.service.Listener.Addr().String()}
	session, err := a.dial(ctx)
	must(t, err)
	c.session = session

	go a.serve(ctx, session)
	eventually(t, "the tunnel", func() bool { return c.site.tunnels.newest(shop) != nil })
}

// outcome reads a response to its end, and says how it has ended.
func outcome(resp *http.Response, err error) string {
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		return resp.Status
	}
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		return brokenOff
	}
	return "status " + resp.Header.Get("Grpc-Status") + resp.Trailer.Get("Grpc-Status")
}

// endIdleCalls calls end on each kind of call, and checks that both the client and the service notice.
func endIdleCalls(t *testing.T, wantAnswered, wantUnanswered string, end func(*testing.T, *idleCall)) {
	t.Parallel()
	for name, kind := range map[string]callKind{
		"gRPC":            {http2: true, contentType: "application/grpc", answered: true},
		"unanswered gRPC": {http2: true, contentType: "application/grpc"},
		"HTTP2":           {http2: true, contentType: "text/plain", answered: true},
		"HTTP1":           {contentType: "text/plain", answered: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			want := wantUnanswered
			if kind.answered {
				want = wantAnswered
			}

			c := startIdleCall(t, kind)
			end(t, c)
			if got := receive(t, "the end of the client's call", c.result); got != want {
				t.Errorf("the client gets %q, want %q", got, want)
			}
			receive(t, "the end of the service's request", c.serviceEnded)
		})
	}
}

func TestAnIdleCallEndsWhenItsServiceEndsIt(t *testing.T) {
	endIdleCalls(t, "status 5", "status 5", func(_ *testing.T, c *idleCall) { c.handler.resume() })
}

func TestAnIdleCallEndsWhenItsServiceDies(t *testing.T) {
	endIdleCalls(t, brokenOff, badGateway, func(_ *testing.T, c *idleCall) { c.killService() })
}

func TestAnIdleCallEndsWhenItsAgentStops(t *testing.T) {
	endIdleCalls(t, brokenOff, badGateway, func(_ *testing.T, c *idleCall) { c.stopAgent() })
}

func TestAnIdleCallEndsWhenItsAgentDies(t *testing.T) {
	endIdleCalls(t, brokenOff, badGateway, func(t *testing.T, c *idleCall) { must(t, c.session.Close()) })
}

func TestAnIdleCallEndsWhenItsRouteIsDeleted(t *testing.T) {
	endIdleCalls(t, brokenOff, badGateway, func(t *testing.T, c *idleCall) {
		must(t, c.site.db.Tables.Route.Delete(bounded(t), ingressv1fold.RouteKey{Host: shop}))
	})
}

// Go's server reads the rest of a short upload before it hangs up.
func TestABrokenResponseDoesNotWaitForItsUpload(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	crash := newPause(t)
	s.connect(t, "old", func(w http.ResponseWriter, _ *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		fmt.Fprint(conn, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n")
		crash.hold()
	})

	resp := exchange(t, dialRouter(t, s), postHead+"Content-Length: 10\r\n\r\n")
	crash.resume()
	if got, want := answer(resp, nil), io.ErrUnexpectedEOF.Error(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

package router

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func serveHTTP2(t *testing.T, handler http.HandlerFunc) *httptest.Server {
	server := httptest.NewUnstartedServer(handler)
	server.EnableHTTP2 = true
	server.StartTLS()
	t.Cleanup(server.Close)
	t.Cleanup(server.CloseClientConnections)
	return server
}

// An idleStream is an HTTP/2 request whose client has sent one message, and keeps its side open, as gRPC does.
type idleStream struct {
	origin *httptest.Server
	tunnel tunnel
	finish context.CancelFunc // makes the origin end the stream
	result chan string        // what the client gets in the end
}

// startIdleStream returns once the origin has the message. If answered is set, the response has begun too.
func startIdleStream(t *testing.T, tunneled, answered bool) *idleStream {
	finished, finish := context.WithCancel(t.Context())
	s := &idleStream{finish: finish, result: make(chan string, 1)}

	arrived := make(chan bool, 1)
	s.origin = serveHTTP2(t, func(w http.ResponseWriter, req *http.Request) {
		_, _ = io.CopyN(io.Discard, req.Body, 1)
		if answered {
			w.(http.Flusher).Flush()
		}
		arrived <- true
		<-finished.Done()
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", "5")
	})

	target := testkit.Value(originURL(s.origin.URL))
	s.tunnel = newTunnel("edge", target)
	s.tunnel.pool.TLSClientConfig = s.origin.Client().Transport.(*http.Transport).TLSClientConfig.Clone()
	var via http.RoundTripper = s.tunnel.pool
	if tunneled {
		via = service{s.tunnel}
	}
	r := newRouter(nil)
	front := serveHTTP2(t, func(w http.ResponseWriter, req *http.Request) { r.forward(w, req, target, via) })

	body, sender := io.Pipe()
	go io.WriteString(sender, "x")
	req := testkit.Value(http.NewRequestWithContext(t.Context(), http.MethodPost, front.URL, body))
	begun := make(chan bool, 1)
	go func() {
		res, err := front.Client().Do(req)
		begun <- true
		s.result <- outcome(res, err)
	}()

	testkit.Receive(t, "the origin gets the message", arrived)
	if answered {
		testkit.Receive(t, "the response begins", begun)
	}
	return s
}

// outcome reads a response to its end, and says how it has ended.
func outcome(res *http.Response, err error) string {
	if err != nil {
		return err.Error()
	}
	defer res.Body.Close()

	if res.StatusCode != http.StatusOK {
		return res.Status
	}
	if _, err := io.Copy(io.Discard, res.Body); err != nil {
		return "broken off"
	}
	return "status " + res.Trailer.Get("Grpc-Status")
}

func TestAStreamEndsWhileItsClientIsIdle(t *testing.T) {
	finish := func(s *idleStream) { s.finish() }
	kill := func(s *idleStream) { s.origin.CloseClientConnections() }
	remove := func(s *idleStream) { s.tunnel.close() }

	for name, c := range map[string]struct {
		tunneled, answered bool
		end                func(*idleStream)
		want               string
	}{
		"origin ends it":                  {answered: true, end: finish, want: "status 5"},
		"origin dies":                     {answered: true, end: kill, want: "broken off"},
		"origin dies before an answer":    {end: kill, want: "502 Bad Gateway"},
		"node ends it":                    {tunneled: true, answered: true, end: finish, want: "status 5"},
		"node dies":                       {tunneled: true, answered: true, end: kill, want: "broken off"},
		"node dies before an answer":      {tunneled: true, end: kill, want: "502 Bad Gateway"},
		"tunnel removed":                  {tunneled: true, answered: true, end: remove, want: "broken off"},
		"tunnel removed before an answer": {tunneled: true, end: remove, want: "502 Bad Gateway"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startIdleStream(t, c.tunneled, c.answered)
			c.end(s)
			if got := testkit.Receive(t, "the stream ends", s.result); got != c.want {
				t.Errorf("the client gets %q, want %q", got, c.want)
			}
		})
	}
}

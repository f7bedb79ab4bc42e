package main

import (
	"bufio"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	ingressv1 "github.com/typedfold/fold/examples/routes/tunnel/gen/ingress/v1"
)

// exchange sends a request on conn, and returns its response.
func exchange(t *testing.T, conn net.Conn, request string) *http.Response {
	t.Helper()
	fmt.Fprint(conn, request)
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	must(t, err)
	return resp
}

const postHead = "POST / HTTP/1.1\r\nHost: " + shop + "\r\n"

func countBody(w http.ResponseWriter, req *http.Request) {
	n, _ := io.Copy(io.Discard, req.Body)
	fmt.Fprint(w, n)
}

// If the stream ended with the service's connection, a request that is on its way through the tunnel would be lost.
func TestAStreamOutlivesTheServicesConnection(t *testing.T) {
	t.Parallel()
	s, closed := newSite(t), make(chan struct{}, 2)
	s.connect(t, "old", func(w http.ResponseWriter, _ *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		fmt.Fprint(conn, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
		_ = conn.(*net.TCPConn).CloseWrite()
		_, _ = io.Copy(io.Discard, conn) // until the agent has noticed
		closed <- struct{}{}
	})
	stream, err := openStream(s.tunnels.newest(shop).session)
	must(t, err)
	deadline, _ := bounded(t).Deadline()
	must(t, stream.SetDeadline(deadline))

	for range 2 {
		if got := answer(exchange(t, stream, postHead+"\r\n"), nil); got != "200 ok" {
			t.Fatalf("got %q, want 200 ok", got)
		}
		receive(t, "the end of the service's connection", closed)
	}
}

func TestAVisitorKeepsItsConnectionUnlessItsBodyIsUnread(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.connect(t, "old", countBody)
	conn := dialRouter(t, s)
	for want, rest := range map[string]string{
		"200 2":       "Content-Length: 2\r\n\r\nhi",
		"200 3":       "Transfer-Encoding: chunked\r\n\r\n3\r\none\r\n0\r\n\r\n",
		"200 3000000": "Content-Length: 3000000\r\n\r\n" + strings.Repeat("x", 3000000),
	} {
		resp := exchange(t, conn, postHead+rest)
		if got := answer(resp, nil); got != want || resp.Close {
			t.Fatalf("got %q with close=%t, want %q and an open connection", got, resp.Close, want)
		}
	}

	s.connect(t, "old", says("refused"))
	resp := exchange(t, conn, postHead+"Content-Length: 3000000\r\n\r\n")
	if got := answer(resp, nil); got != "200 refused" || !resp.Close {
		t.Errorf("got %q with close=%t, want the early answer and a closed connection", got, resp.Close)
	}
}

func TestConcurrentRequestsReuseConnections(t *testing.T) {
	t.Parallel()
	const visitors = 20
	arrived := make(chan pause, visitors)
	s := newSite(t)
	s.connect(t, "old", func(w http.ResponseWriter, _ *http.Request) {
		p := newPause(t)
		arrived <- p
		p.hold()
	})
	for range 2 {
		var answered sync.WaitGroup
		var held []pause
		for range visitors {
			answered.Go(func() { s.expect(t, shop, "200") })
			held = append(held, receive(t, "a request", arrived))
		}
		for _, p := range held {
			p.resume()
		}
		answered.Wait()
	}

	// The router's streams have the IDs 1, 3, 5 and so on. The agent's pool is the same code, with a shorter timeout.
	next, err := s.tunnels.newest(shop).session.OpenStream()
	must(t, err)
	if got := next.StreamID() / 2; got != visitors {
		t.Errorf("the router has opened %d streams, want %d", got, visitors)
	}
}

func TestTheAgentReusesAConnectionAndClosesItWhenIdle(t *testing.T) {
	t.Parallel()
	var closed sync.Map // by the answer that the connection got
	service := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		fmt.Fprint(w, req.RemoteAddr)
	}))
	service.Config.ConnState = func(conn net.Conn, state http.ConnState) {
		if state == http.StateClosed { // by the agent, since the service has no idle timeout
			closed.Store("200 "+conn.RemoteAddr().String(), true)
		}
	}
	service.Start()
	t.Cleanup(service.Close)
	s := newSite(t)
	s.connectAgent(t, agent{router: s.url, host: shop, token: "old", origin: service.Listener.Addr().String()})

	var reused string
	eventually(t, "two requests on one connection", func() bool { // a pause may outlast maxOriginIdle
		reused = get(t, s.url, shop)
		return get(t, s.url, shop) == reused
	})
	eventually(t, "the end of the idle connection", func() bool {
		_, isClosed := closed.Load(reused)
		return isClosed
	})
}

func TestOnlyGRPCReachesTheServiceOverHTTP2(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.connect(t, "old", func(w http.ResponseWriter, req *http.Request) {
		_ = http.NewResponseController(w).EnableFullDuplex()
		fmt.Fprint(w, req.Proto)
		w.(http.Flusher).Flush()
		_, _ = io.Copy(w, req.Body)
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
	})
	client := &http.Transport{Protocols: new(http.Protocols)}
	client.Protocols.SetUnencryptedHTTP2(true)
	defer client.CloseIdleConnections()

	for contentType, want := range map[string]string{
		"application/grpc":       "200 HTTP/2.0 one two",
		"application/grpc+proto": "200 HTTP/2.0 one two",
		"application/grpc-web":   "200 HTTP/1.1 one two",
		"text/plain":             "200 HTTP/1.1 one two",
	} {
		rest, sender := io.Pipe()
		body := io.MultiReader(strings.NewReader(" one"), rest)
		req, err := http.NewRequestWithContext(bounded(t), http.MethodPost, s.url, body)
		must(t, err)
		req.Host = shop
		req.Header.Set("Content-Type", contentType)
		resp, err := client.RoundTrip(req)
		must(t, err)

		go func() { // only now that the response has begun
			fmt.Fprint(sender, " two")
			_ = sender.Close()
		}()
		if got := answer(resp, nil); got != want || resp.Trailer.Get("Grpc-Status") != "0" {
			t.Errorf("%s: got %q with the trailers %v, want %q and a status", contentType, got, resp.Trailer, want)
		}
	}
}

func TestAnAbandonedDownloadFreesItsStream(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.connect(t, "old", func(w http.ResponseWriter, req *http.Request) {
		for block := make([]byte, 64<<10); req.Context().Err() == nil; {
			_, _ = w.Write(block)
		}
	})
	resp, err := send(t, http.MethodGet, s.url, shop, nil)
	must(t, err)
	must(t, resp.Body.Close())
	eventually(t, "the stream's end", func() bool { return s.tunnels.newest(shop).session.NumStreams() == 0 })
}

func TestTheLogNamesHostsButNoToken(t *testing.T) {
	file, err := os.Create(filepath.Join(t.TempDir(), "log"))
	must(t, err)
	defer file.Close()
	defer log.SetOutput(log.Writer())
	log.SetOutput(file)

	s := newSite(t)
	s.connect(t, "old", func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	s.expect(t, shop, "502")
	s.put(t, &ingressv1.Route{Host: shop, TokenSha256: "s3cret"})
	s.expect(t, shop, noAgent)
	s.expectRefusal(t, shop, "s3cret", "403 Forbidden: "+tokenAsHash)

	logged, err := os.ReadFile(file.Name())
	must(t, err)
	for text, want := range map[string]int{"failed host=" + shop: 3, "no agent host=" + shop: 1, "s3cret": 0} {
		if got := strings.Count(string(logged), text); got != want {
			t.Errorf("the log has %q %d times, want %d:\n%s", text, got, want, logged)
		}
	}
}

package main

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/websocket"

	ingressv1 "github.com/typedfold/fold/examples/routes/tunnel/gen/ingress/v1"
)

func TestRequestsShareOneTunnel(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.connect(t, "old", func(w http.ResponseWriter, req *http.Request) {
		body, _ := io.ReadAll(req.Body)
		fmt.Fprintln(w, req.Method, req.Host+req.RequestURI, req.Header.Get("X-Forwarded-For"), hashOf(string(body)))
	})
	var requests sync.WaitGroup
	for i := range 8 {
		requests.Go(func() {
			body := strings.Repeat(fmt.Sprint(i), streamWindow+1)
			want := "200 POST shop.example/a%2Fb?c=d 127.0.0.1 " + hashOf(body)
			if got := answer(send(t, http.MethodPost, s.url+"/a%2Fb?c=d", shop, strings.NewReader(body))); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
	requests.Wait()
}

func TestEachRequestReadsItsRoute(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.expect(t, shop, noAgent)
	s.connect(t, "old", says("hello"))
	s.expect(t, "SHOP.example.:8080", "200 hello")
	for _, host := range []string{"other.example", "a..b", "[::1]:80", ":80", "*", strings.Repeat("a", 5000)} {
		s.expect(t, host, noRoute)
	}

	s.put(t, &ingressv1.Route{Host: shop, TokenSha256: hashOf("old"), Paused: true})
	s.expect(t, shop, "503 this route is paused")
	s.put(t, &ingressv1.Route{Host: "Shop.Example", TokenSha256: strings.ToUpper(hashOf("old"))})
	s.expect(t, shop, "200 hello") // through the same tunnel
}

func TestTheServiceGetsTheQueryAsItWasSent(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.connect(t, "old", func(w http.ResponseWriter, req *http.Request) { fmt.Fprint(w, req.RequestURI) })
	for _, uri := range []string{"/?b=1;a=2&c=3", "/?z=100%&a=%zz", "/a;b?", "/a%2Fb"} {
		if got := answer(send(t, http.MethodGet, s.url+uri, shop, nil)); got != "200 "+uri {
			t.Errorf("%s gets %q", uri, got)
		}
	}
}

func TestAnEscapedSlashStaysBesideOtherCharacters(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.connect(t, "old", func(w http.ResponseWriter, req *http.Request) { fmt.Fprint(w, req.RequestURI) })

	conn := dialRouter(t, s)
	fmt.Fprintf(conn, "GET /a%%2Fb|c HTTP/1.1\r\nHost: %s\r\n\r\n", shop)
	if got, want := answer(http.ReadResponse(bufio.NewReader(conn), nil)), "200 /a%2Fb%7Cc"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAResponseWithoutATypeGetsNone(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.connect(t, "old", func(w http.ResponseWriter, _ *http.Request) {
		w.Header()["Content-Type"] = nil
		fmt.Fprint(w, "<html>")
	})

	resp, err := send(t, http.MethodGet, s.url, shop, nil)
	if got := answer(resp, err); got != "200 <html>" || resp.Header["Content-Type"] != nil {
		t.Errorf("got %q with the headers %v, want no Content-Type", got, resp.Header)
	}
}

func TestTheClosestRouteServes(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	serve := func(host string) {
		s.put(t, &ingressv1.Route{Host: host, TokenSha256: hashOf(host)})
		s.connectAgent(t, agent{router: s.url, host: host, token: host, origin: listen(t, says(host))})
	}
	serve("*.shop.example")
	serve("*.eu.shop.example")
	serve("api.shop.example")
	s.expect(t, "A.shop.example.:8080", "200 *.shop.example")
	s.expect(t, "a.b.shop.example", "200 *.shop.example")
	s.expect(t, "eu.shop.example", "200 *.shop.example")
	s.expect(t, "a.eu.shop.example", "200 *.eu.shop.example")
	s.expect(t, "api.shop.example", "200 api.shop.example")
	s.expect(t, "myshop.example", noRoute)
	s.expect(t, strings.Repeat("a.", 5000)+shop, noRoute)
	s.expectRefusal(t, "a.shop.example", "*.shop.example", "404") // it would get the other hosts too

	serve("*")
	s.expect(t, "myshop.example", "200 *")
	s.expect(t, "[::1]:80", "200 *")
	s.expect(t, shop, noAgent) // it has a route of its own

	s.put(t, &ingressv1.Route{Host: "*.shop.example"})
	s.expect(t, "a.shop.example", noAgent)
}

// startStream returns a response that has begun and never ends. The channel closes when the service loses its client.
func startStream(t *testing.T, s *site) (body io.ReadCloser, ended <-chan struct{}) {
	t.Helper()
	done := make(chan struct{})
	s.connect(t, "old", func(w http.ResponseWriter, req *http.Request) {
		fmt.Fprintln(w, "first")
		w.(http.Flusher).Flush()
		<-req.Context().Done()
		close(done)
	})
	resp, err := send(t, http.MethodGet, s.url, shop, nil)
	must(t, err)
	if line, err := bufio.NewReader(resp.Body).ReadString('\n'); line != "first\n" {
		t.Fatalf("the stream begins with %q: %v", line, err)
	}
	return resp.Body, done
}

func TestAStreamFlowsUntilItsClientLeaves(t *testing.T) {
	t.Parallel()
	body, ended := startStream(t, newSite(t))
	must(t, body.Close())
	receive(t, "the end of the service's request", ended)
}

func TestWebSocket(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.connect(t, "old", websocket.Handler(func(ws *websocket.Conn) { _, _ = io.Copy(ws, ws) }).ServeHTTP)
	config, err := websocket.NewConfig("ws://"+shop, "http://"+shop)
	must(t, err)
	ws, err := websocket.NewClient(config, dialRouter(t, s))
	must(t, err)
	var got string
	for _, want := range []string{"one", "two"} {
		must(t, websocket.Message.Send(ws, want))
		if err := websocket.Message.Receive(ws, &got); err != nil || got != want {
			t.Fatalf("got %q, want %q: %v", got, want, err)
		}
	}
	s.put(t, &ingressv1.Route{Host: shop})
	if err := websocket.Message.Receive(ws, &got); err != io.EOF {
		t.Errorf("without the token, the socket gives %v, want EOF", err)
	}
}

func dialRouter(t *testing.T, s *site) net.Conn {
	conn, err := net.Dial("tcp", strings.TrimPrefix(s.url, "http://"))
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	must(t, conn.SetDeadline(time.Now().Add(patience)))
	return conn
}

func TestAServiceThatHangsUp(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.connect(t, "old", func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	s.expect(t, shop, "502")
}

func TestTheNewestAgentServes(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.connect(t, "old", says("first"))
	second := s.connect(t, "old", says("second"))
	s.expect(t, shop, "200 second")
	must(t, second.Close())
	eventually(t, "the first agent", func() bool { return get(t, s.url, shop) == "200 first" })
}

func TestRequestsToAFrozenAgentEnd(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	req, err := http.NewRequest(http.MethodGet, "http://"+shop, nil)
	must(t, err)
	req.Header = http.Header{"Upgrade": {protocol}, "Authorization": {"Bearer old"}}
	must(t, req.Write(dialRouter(t, s))) // this agent stays connected, and does nothing more
	eventually(t, "a request that the tunnel takes and ends", func() bool { return get(t, s.url, shop) == "502" })
	eventually(t, "the tunnel's removal", func() bool { return get(t, s.url, shop) == noAgent })
}

package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"slices"
	"testing"
	"time"
)

// dialProxyOf returns a connection to two proxies in front of service, like a router and its agent.
func dialProxyOf(t *testing.T, service http.HandlerFunc) net.Conn {
	address := listen(t, service)
	for range 2 {
		next := address
		dial := func(ctx context.Context) (net.Conn, error) { return agent{origin: next}.dialOrigin(ctx) }
		p := newProxy(dial, maxOriginIdle, func(*httputil.ProxyRequest) {})
		p.http1.ExpectContinueTimeout *= patience / continueTimeout // a slow machine must not start the upload
		address = listen(t, p.ServeHTTP)
	}

	conn, err := net.Dial("tcp", address)
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	must(t, conn.SetDeadline(time.Now().Add(patience)))
	return conn
}

// askToUpload sends a body after each 100 Continue, and returns the statuses that it gets.
func askToUpload(t *testing.T, conn net.Conn) (statuses []int) {
	fmt.Fprint(conn, "PUT / HTTP/1.1\r\nHost: shop.example\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n")
	answers := bufio.NewReader(conn)
	for {
		resp, err := http.ReadResponse(answers, nil)
		if err != nil {
			t.Fatalf("after the statuses %v: %v", statuses, err)
		}

		statuses = append(statuses, resp.StatusCode)
		if resp.StatusCode != http.StatusContinue {
			return statuses
		}
		fmt.Fprint(conn, "data")
	}
}

func TestTheServiceDecidesWhetherAClientUploads(t *testing.T) {
	accept := func(w http.ResponseWriter, req *http.Request) {
		if body, _ := io.ReadAll(req.Body); string(body) != "data" {
			w.WriteHeader(http.StatusBadRequest)
		}
	}
	refuse := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) }
	refuseAndStay := func(w http.ResponseWriter, _ *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()

		fmt.Fprint(conn, "HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n")
		_, _ = io.Copy(io.Discard, conn)
	}

	for name, c := range map[string]struct {
		service http.HandlerFunc
		want    []int
	}{
		"accepts":                          {accept, []int{100, 200}},
		"refuses and closes":               {refuse, []int{401}},
		"refuses and keeps its connection": {refuseAndStay, []int{401}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if got := askToUpload(t, dialProxyOf(t, c.service)); !slices.Equal(got, c.want) {
				t.Errorf("the client gets %v, want %v", got, c.want)
			}
		})
	}
}

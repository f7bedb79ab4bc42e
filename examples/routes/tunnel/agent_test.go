package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"testing"
)

// Go reads the proxy's variables once, so the test runs again in a process that has them.
func TestTheAgentUsesAProxyOnlyForHTTPS(t *testing.T) {
	t.Parallel()
	if os.Getenv("TUNNEL_TEST_PROXY") != "" {
		requestThroughProxy(t, os.Getenv("TUNNEL_TEST_PROXY"))
		return
	}

	requests := make(chan string, 2)
	proxy := listen(t, func(w http.ResponseWriter, req *http.Request) {
		requests <- req.Method + " " + req.RequestURI
		w.WriteHeader(http.StatusForbidden)
	})

	cmd := exec.CommandContext(bounded(t), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = []string{"TUNNEL_TEST_PROXY=" + proxy, "HTTPS_PROXY=http://" + proxy, "HTTP_PROXY=http://" + proxy}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	const want = "CONNECT router.example:443"
	if got := receive(t, "a request", requests); got != want || len(requests) != 0 {
		t.Errorf("the proxy got %q and %d more requests, want only %q", got, len(requests), want)
	}
}

// requestThroughProxy sends a request for each scheme, and dials nothing but the proxy.
func requestThroughProxy(t *testing.T, proxy string) {
	for _, scheme := range []string{"http", "https"} {
		req := &http.Request{URL: &url.URL{Scheme: scheme, Host: "router.example"}, Header: http.Header{}}
		transport := routerTransport(req)
		transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			if address != proxy {
				return nil, fmt.Errorf("the test does not dial %s", address)
			}
			return new(net.Dialer).DialContext(ctx, network, address)
		}

		if resp, err := transport.RoundTrip(req.WithContext(bounded(t))); err == nil {
			resp.Body.Close()
			t.Errorf("%s gets %s, want an error", scheme, resp.Status)
		}
	}
}

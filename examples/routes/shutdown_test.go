package main

import (
	"crypto/tls"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"testing"
	"time"

	"github.com/typedfold/fold/examples/quickstart"
	"github.com/typedfold/fold/internal/testkit"
)

// upgraded returns a proxy, and an upgraded connection through it to an origin that echoes.
func upgraded(t *testing.T) (*quickstart.Server, io.ReadWriteCloser) {
	t.Helper()
	echo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()
		_, _ = io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		_, _ = io.Copy(conn, conn)
	}))
	t.Cleanup(echo.Close)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: echo.Listener.Addr().String()})
	front, err := quickstart.Listen("127.0.0.1:0", slog.New(slog.DiscardHandler), proxy)
	testkit.Must(t, err)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+front.Addr, nil)
	testkit.Must(t, err)
	req.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"websocket"}}
	res, err := (&http.Transport{ResponseHeaderTimeout: testkit.Patience}).RoundTrip(req)
	testkit.Must(t, err)
	late := time.AfterFunc(testkit.Patience, func() { _ = res.Body.Close() })
	t.Cleanup(func() { late.Stop(); _ = res.Body.Close() })
	return front, res.Body.(io.ReadWriteCloser)
}

func TestAnUpgradedConnectionWorksDuringAShutdown(t *testing.T) {
	front, conn := upgraded(t)
	ended := make(chan error, 1)
	go func() { ended <- front.Shutdown(testkit.Patience) }()
	for range 100 {
		_, err := io.WriteString(conn, "ping")
		testkit.Must(t, err)
		_, err = io.ReadFull(conn, make([]byte, len("ping")))
		testkit.Must(t, err)
	}
	if len(ended) > 0 {
		t.Error("the shutdown has not waited for the connection")
	}
	testkit.Must(t, conn.Close())
	testkit.Must(t, <-ended)
}

func TestAnUpgradedConnectionEndsWithTheGracePeriod(t *testing.T) {
	front, conn := upgraded(t)
	if err := front.Shutdown(50 * time.Millisecond); err == nil {
		t.Fatal("the shutdown does not report the connection that it cut off")
	}
	_, err := io.ReadAll(conn)
	testkit.Must(t, err)
}

func TestAnIdleHTTP2ConnectionDoesNotHoldUpAShutdown(t *testing.T) {
	certified := httptest.NewUnstartedServer(nil) // for its certificate, and a client that trusts it
	certified.EnableHTTP2 = true
	certified.StartTLS()
	defer certified.Close()
	config := &tls.Config{Certificates: certified.TLS.Certificates}
	front, err := quickstart.ListenTLS("127.0.0.1:0", config, slog.New(slog.DiscardHandler), http.NotFoundHandler())
	testkit.Must(t, err)
	client := certified.Client()
	client.Timeout = testkit.Patience
	res, err := client.Get("https://" + front.Addr)
	testkit.Must(t, err)
	_, err = io.ReadAll(res.Body)
	testkit.Must(t, err)
	testkit.Must(t, res.Body.Close())
	if res.ProtoMajor != 2 {
		t.Errorf("the protocol is %s", res.Proto)
	}
	testkit.Must(t, front.Shutdown(testkit.Patience))
}

package natsdial

import (
	"bufio"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// hosts is a dialer whose servers behave as their names say. While healed is set, all of them work.
type hosts struct{ healed atomic.Bool }

func (h *hosts) Dial(network, address string) (net.Conn, error) {
	host, _, _ := net.SplitHostPort(address)
	if h.healed.Load() {
		host = "good"
	}
	greeting, answer := "INFO {}\r\n", "PONG\r\n"
	switch host {
	case "dead":
		return nil, syscall.ECONNREFUSED
	case "unknown":
		return nil, &net.DNSError{Name: host, Err: "no such host"}
	case "locked":
		answer = "-ERR 'Authorization Violation'\r\n"
	case "tls":
		greeting = "INFO {\"tls_required\":true}\r\n"
	case "silent":
		greeting = ""
	}
	return pipe(func(c net.Conn) {
		defer func() { _ = c.Close() }()
		if greeting != "" {
			_, _ = io.WriteString(c, greeting)
		}
		for lines := bufio.NewScanner(c); host != "tls" && lines.Scan(); {
			if lines.Text() != "PING" {
				continue
			}
			if host == "locked" {
				_, _ = io.WriteString(c, answer)
				return
			}
			go func() { _, _ = io.WriteString(c, answer) }() // a pipe has no buffer, and the client may write again before it reads
		}
	}).Dial(network, address)
}

func (h *hosts) options(more ...nats.Option) []nats.Option {
	return append([]nats.Option{
		nats.SetCustomDialer(h), nats.SkipHostLookup(), nats.RetryOnFailedConnect(true), nats.IgnoreAuthErrorAbort(),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}),
	}, more...)
}

func TestADeadServerDoesNotCloseTheConnection(t *testing.T) {
	for _, servers := range []string{"good,dead", "dead,good", "locked,good,dead"} {
		for limit := 1; limit <= 3; limit++ {
			natstest.Virtual(t, func(t *testing.T) {
				nc := testkit.Value(Connect(servers, Grace, new(hosts).options(nats.MaxReconnects(limit), nats.DontRandomize())...))
				defer nc.Close()
				for drop := range 6 {
					_ = nc.ForceReconnect()
					<-time.After(time.Minute)
					if !nc.IsConnected() {
						t.Fatalf("%s with MaxReconnects(%d): %v after drop %d", servers, limit, nc.Status(), drop+1)
					}
				}
			})
		}
	}
}

func TestEachAddressIsNamedWithItsError(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		h := new(hosts)
		nc := testkit.Value(Connect("u:secret@tls:1,secret@dead:2,u:secret@locked:3,unknown:4", Grace, h.options()...))
		defer nc.Close()
		const want = "RECONNECTING: dial dead:2: connection refused; dial locked:3: nats: Authorization Violation; " +
			"dial tls:1: nats: tls error: io: read/write on closed pipe; dial unknown:4: lookup unknown: no such host"
		for _, when := range []string{"first connect", "reconnect"} {
			<-time.After(10 * time.Second)
			if got := WhyDown(nc); got != want {
				t.Errorf("%s: got %q, want %q", when, got, want)
			}
			h.healed.Store(true)
			<-time.After(10 * time.Second)
			if err := Failure(nc); err != nil {
				t.Errorf("after the %s: %v", when, err)
			}
			h.healed.Store(false)
			_ = nc.ForceReconnect()
		}
	})
}

func TestARefusedDialInTheForegroundIsNamed(t *testing.T) {
	_, err := Connect("dead:1", Grace, new(hosts).options(nats.RetryOnFailedConnect(false))...)
	if !errors.Is(err, nats.ErrNoServers) || !strings.Contains(err.Error(), "dead:1: connection refused") {
		t.Errorf("got %v", err)
	}
}

func TestTheAddressOfAnyConnectionIsNamed(t *testing.T) {
	nc := testkit.Value(nats.Connect("u:secret@dead:1", new(hosts).options()...))
	defer nc.Close()
	if got, want := WhyDown(nc), "RECONNECTING (nats://dead:1)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestASkippedAttemptIsNotReported(t *testing.T) {
	for range 20 { // the order of the servers is random
		natstest.Virtual(t, func(t *testing.T) {
			report := nats.ReconnectErrHandler(func(_ *nats.Conn, err error) { t.Error(err) })
			nc := testkit.Value(Connect("silent,good", Grace, new(hosts).options(report)...))
			defer nc.Close()
			synctest.Wait()
			if !nc.IsConnected() {
				t.Error("not connected")
			}
		})
	}
}

func TestCredentialsInPlaceOfAPathAreNotPrinted(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	_, err = Connect("nats://"+listener.Addr().String(), 0, nats.UserCredentials("-----BEGIN USER NKEY SEED-----\nsecret"))
	if err != ErrContentAsPath {
		t.Error(err)
	}
}

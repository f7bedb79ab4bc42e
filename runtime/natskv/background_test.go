package natskv_test

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

func inBackground(t *testing.T, url string, extra ...nats.Option) *nats.Conn {
	t.Helper()
	return jetStreamOf(t, natskv.ConnectOptions{URL: url, Background: true, Extra: extra}).Conn()
}

type dialWith func(network, address string) (net.Conn, error)

func (d dialWith) Dial(network, address string) (net.Conn, error) { return d(network, address) }

// errorsWith returns an error handler, and a channel that gets the first of its errors that contains text.
func errorsWith(text string) (nats.Option, <-chan error) {
	errs := make(chan error, 1)
	return nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
		if strings.Contains(err.Error(), text) && len(errs) == 0 {
			errs <- err
		}
	}), errs
}

func TestConnectionWorksAtOnceOnASlowLink(t *testing.T) {
	t.Parallel()
	s, dialing, returned := natstest.New(t), make(chan struct{}, 9), make(chan struct{})
	connected := make(chan struct{})
	nc := inBackground(t, s.URL(), nats.ReconnectWait(time.Hour), nats.ConnectHandler(func(*nats.Conn) { close(connected) }),
		nats.ReconnectErrHandler(func(_ *nats.Conn, err error) { t.Error(err) }),
		nats.SetCustomDialer(dialWith(func(network, address string) (net.Conn, error) {
			dialing <- struct{}{}
			select {
			case <-returned:
			case <-t.Context().Done():
			}
			return net.Dial(network, address)
		})))
	testkit.Receive(t, "the dial", dialing)
	if got := natsdial.Status(nc); got != nats.CONNECTING {
		t.Errorf("status %v during the dial", got)
	}
	close(returned)
	wantErr(t, nc.PublishMsg(&nats.Msg{Subject: "a", Header: nats.Header{"needs": {"the greeting"}}}), nil)
	testkit.Receive(t, "the connection", connected)
	if n := nc.Stats().Reconnects; n != 0 {
		t.Errorf("%d reconnects", n)
	}
}

func TestSilentServerIsSkippedAtTheStart(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	wantErr(t, err, nil)
	defer func() { _ = silent.Close() }()
	servers := silent.Addr().String() + "," + natstest.New(t).URL()
	for range 12 { // their order is random
		connected := make(chan struct{})
		inBackground(t, servers, nats.Timeout(time.Hour), nats.ConnectHandler(func(*nats.Conn) { close(connected) }))
		testkit.Receive(t, "the connection", connected)
	}
}

func TestRefusedFirstLoginIsReported(t *testing.T) {
	t.Parallel()
	s, refused := natstest.New(t, natstest.Options{Token: "right"}), make(chan struct{})
	nc := inBackground(t, s.URL(), nats.Token("wrong"), nats.ReconnectWait(time.Hour), nats.ReconnectErrHandler(func(_ *nats.Conn, err error) {
		if !errors.Is(err, nats.ErrAuthorization) {
			t.Error(err)
		}
		close(refused)
	}))
	testkit.Receive(t, "the refusal", refused)
	wantErr(t, nc.LastError(), nats.ErrAuthorization)
}

func TestCallersOptionsAreKept(t *testing.T) {
	t.Parallel()
	s := natstest.New(t)
	o := &inBackground(t, s.URL(), nats.Timeout(nats.DefaultTimeout), nats.ReconnectWait(nats.DefaultReconnectWait), nats.MaxPingsOutstanding(7)).Opts
	if o.Timeout != nats.DefaultTimeout || o.CustomReconnectDelayCB != nil || o.MaxPingsOut != 7 {
		t.Errorf("timeout %v, ReconnectWait overridden %v, %d pings", o.Timeout, o.CustomReconnectDelayCB != nil, o.MaxPingsOut)
	}
	if inBackground(t, s.URL()).Opts.CustomReconnectDelayCB == nil {
		t.Error("no backoff by default")
	}

	o = &inBackground(t, s.URL(), nats.MaxReconnects(10)).Opts
	if o.CustomReconnectDelayCB != nil || o.ReconnectWait != nats.DefaultReconnectWait {
		t.Errorf("limited reconnects pause for %v (overridden: %v), want the default of nats.go",
			o.ReconnectWait, o.CustomReconnectDelayCB != nil)
	}
}

func TestConnectionSurvivesServerErrors(t *testing.T) {
	t.Parallel()
	web := httptest.NewTLSServer(nil) // for its certificate
	web.Close()
	trust := nats.Secure(&tls.Config{RootCAs: web.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs})
	for _, kind := range []string{"nats", "tls", "ws", "wss", "foreground"} {
		t.Run(kind, func(t *testing.T) {
			s := natstest.New(t, natstest.Options{Tune: func(o *server.Options) {
				secure := &tls.Config{Certificates: web.TLS.Certificates}
				o.Websocket = server.WebsocketOpts{Host: "127.0.0.1", Port: -1, NoTLS: kind != "wss"}
				switch kind {
				case "tls":
					o.TLSConfig, o.TLSTimeout, o.AllowNonTLS = secure, 30, true
				case "wss":
					o.Websocket.TLSConfig = secure
				}
			}})
			handler, reported := errorsWith("control line")
			back := make(chan struct{}, 9)
			o := natskv.ConnectOptions{URL: s.URL(), Background: kind != "foreground", Extra: []nats.Option{handler}}
			o.Hooks.Reconnected = func() { back <- struct{}{} }
			if kind == "ws" || kind == "wss" {
				o.URL = natstest.Raw(s).WebsocketURL()
			}
			if kind == "tls" || kind == "wss" {
				o.Extra = append(o.Extra, trust)
			}
			nc := jetStreamOf(t, o).Conn()
			_, err := nc.Subscribe("echo", func(m *nats.Msg) { _ = m.Respond(m.Data) })
			wantErr(t, err, nil)
			echo := func() {
				payload := bytes.Repeat([]byte("-ERR 'only a payload'\r\n"), 5000)
				if m, err := nc.RequestWithContext(testkit.Context(t), "echo", payload); err != nil || !bytes.Equal(m.Data, payload) {
					t.Fatalf("the payload did not come back: %v", err)
				}
			}
			echo()
			wantErr(t, nc.Publish(strings.Repeat("x", 5000), nil), nil)
			testkit.Receive(t, "the error", reported)
			testkit.Receive(t, "the reconnect", back)
			echo()
		})
	}
}

func TestServerErrorThatArrivesWithTheHandshake(t *testing.T) {
	t.Parallel()
	near, far := net.Pipe()
	go func() {
		_, _ = io.WriteString(far, "INFO {}\r\n")
		for got, b := "", make([]byte, 4096); !strings.HasSuffix(got, "PING\r\n"); {
			n, err := far.Read(b)
			if err != nil {
				return
			}
			got += string(b[:n])
		}
		go func() { _, _ = io.Copy(io.Discard, far) }()
		for _, part := range []string{"PONG\r\n-E", "RR 'Something", " New'\r\n"} {
			_, _ = io.WriteString(far, part)
		}
	}()
	handler, reported := errorsWith("nats: Something New")
	nc := inBackground(t, hangsUp(t), handler, nats.SetCustomDialer(dialWith(func(_, _ string) (net.Conn, error) { return near, nil })))
	defer nc.Close()
	testkit.Receive(t, "the error", reported)
	if nc.IsClosed() {
		t.Error("the connection is closed")
	}
}

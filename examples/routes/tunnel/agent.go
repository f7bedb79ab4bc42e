package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httputil"
	"time"

	"github.com/hashicorp/yamux"
)

const (
	dialTimeout = 30 * time.Second

	// maxOriginIdle makes the agent close an idle connection before the service does, which may be after one second.
	// A POST that crosses the service's close would fail, and is not safe to repeat.
	maxOriginIdle = 800 * time.Millisecond
)

// An agent runs beside a service that the router can't reach. It listens on no port.
type agent struct {
	router string // a URL
	host   string
	token  string
	origin string // the service's host and port
}

// run keeps a tunnel open until ctx ends.
func (a agent) run(ctx context.Context) {
	var lastFailure string
	for ctx.Err() == nil {
		session, err := a.dial(ctx)
		if err == nil {
			lastFailure = ""
			slog.Info("the tunnel is open", "host", a.host)
			err = a.serve(ctx, session)
		}
		if ctx.Err() == nil && err.Error() != lastFailure {
			lastFailure = err.Error()
			slog.Warn("no tunnel; the agent keeps trying", "host", a.host, "err", err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(time.Second/2 + rand.N(time.Second)): // so that agents don't all return at once
		}
	}
}

// dial shows the token to the router, and returns the tunnel.
func (a agent) dial(ctx context.Context) (*yamux.Session, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, a.router, nil)
	if err != nil {
		return nil, err
	}
	req.Host = a.host
	req.Header.Set("Authorization", "Bearer "+a.token)
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", protocol)

	resp, err := routerTransport(req).RoundTrip(req)
	if err != nil {
		return nil, err
	}
	conn, upgraded := resp.Body.(io.ReadWriteCloser)
	if !upgraded {
		defer resp.Body.Close()
		reason, _ := io.ReadAll(io.LimitReader(resp.Body, 200))
		return nil, fmt.Errorf("the router answers %s: %s", resp.Status, bytes.TrimSpace(reason))
	}
	return newSession(conn, yamux.Server)
}

// routerTransport returns the transport for the request that opens a tunnel.
func routerTransport(req *http.Request) *http.Transport {
	transport := &http.Transport{DisableKeepAlives: true, Protocols: new(http.Protocols)}
	transport.Protocols.SetHTTP1(true) // HTTP/2 has no upgrades

	// Without TLS, a proxy would read the token, and go by the Host header instead of the router's address.
	if req.URL.Scheme == "https" {
		transport.Proxy = http.ProxyFromEnvironment
	}
	return transport
}

// serve forwards the router's requests to the service. It returns why the tunnel has ended.
//
// The agent keeps the connections to the service, because the router would learn too late that one has closed.
func (a agent) serve(ctx context.Context, session *yamux.Session) error {
	ctx, hangUp := context.WithCancel(ctx)
	defer hangUp()
	context.AfterFunc(ctx, func() { _ = session.Close() })

	server := &http.Server{ // without timeouts, since only the router may close an idle stream
		Handler:     newProxy(a.dialOrigin, maxOriginIdle, keepXForwarded),
		BaseContext: func(net.Listener) context.Context { return ctx },
		Protocols:   serverProtocols(),
		// All gRPC calls fit into their connection's window, so a stalled one does not hold up the others.
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams:          100,
			MaxReceiveBufferPerStream:     streamWindow,
			MaxReceiveBufferPerConnection: 100 * streamWindow,
		},
	}
	return server.Serve(streamListener{session})
}

// keepXForwarded passes on the headers that the router has set.
func keepXForwarded(r *httputil.ProxyRequest) {
	for _, name := range []string{"X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto"} {
		r.Out.Header[name] = r.In.Header[name]
	}
}

func (a agent) dialOrigin(ctx context.Context) (net.Conn, error) {
	dialer := net.Dialer{Timeout: dialTimeout}
	conn, err := dialer.DialContext(ctx, "tcp", a.origin)
	if err != nil {
		return nil, err
	}
	return originConn{conn}, nil
}

// An originConn leaves it to Read to report that the service has hung up. The service may have refused an upload, and
// its answer must still get through.
type originConn struct{ net.Conn }

func (c originConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if errors.Is(err, net.ErrClosed) { // by the agent itself
		return n, err
	}
	return len(p), nil
}

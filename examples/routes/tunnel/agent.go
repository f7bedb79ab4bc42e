package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/hashicorp/yamux"
)

const dialTimeout = 30 * time.Second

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

	transport := &http.Transport{DisableKeepAlives: true, Protocols: new(http.Protocols)}
	transport.Protocols.SetHTTP1(true) // HTTP/2 has no upgrades
	resp, err := transport.RoundTrip(req)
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

// serve takes the streams that the router opens. It returns why the tunnel has ended.
func (a agent) serve(ctx context.Context, session *yamux.Session) error {
	var streams sync.WaitGroup
	defer streams.Wait()
	ctx, hangUp := context.WithCancel(ctx)
	defer hangUp()
	context.AfterFunc(ctx, func() { _ = session.Close() })
	for {
		stream, err := session.AcceptStream()
		if err != nil {
			return fmt.Errorf("the tunnel has closed: %w", err)
		}
		streams.Go(func() { a.carry(ctx, stream) })
	}
}

// carry copies bytes between a stream and the origin, until one of them hangs up or ctx ends.
func (a agent) carry(ctx context.Context, stream net.Conn) {
	defer stream.Close()
	dialer := net.Dialer{Timeout: dialTimeout}
	origin, err := dialer.DialContext(ctx, "tcp", a.origin)
	if err != nil {
		slog.Warn("the origin does not answer", "host", a.host, "err", err)
		return
	}
	stop := context.AfterFunc(ctx, func() { _ = origin.Close() }) // ends a write that the origin does not read
	defer stop()
	go func() {
		sendChunks(stream, origin)
		_ = stream.Close() // the router then hangs up too
	}()
	_, _ = io.Copy(origin, stream)
	_, _ = io.Copy(io.Discard, stream) // the origin may have refused an upload, and its answer must still get through
	_ = origin.Close()
}

// Package hedge gets a heartbeat answered while its connection is congested, or its server hangs or is cut off.
//
// Its requests are hedged: one that is overdue is sent again on a spare connection. The connection that answers is used first from then on. The
// spare is dialed when it is needed, and closed when it no longer is.
//
// Nearly every method of a nats.Conn blocks during a dial or a large upload. So a request never calls one in its own goroutine.
package hedge

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/sys/backoff"
)

// waits are the times of one request. A heartbeat begins up to 0.3 TTL after the last one. So they leave half of the TTL for
// the dial and the answer.
type waits struct {
	// overdue is the time after which the connection is pinged, and pong the time that the ping may take.
	overdue, pong time.Duration
	// elsewhere is the time after which another server is tried, although the ping was answered.
	elsewhere time.Duration
}

func waitsFor(ttl time.Duration) waits {
	ttl = min(ttl, 20*time.Second) // a request has a timeout of its own, whatever the TTL
	return waits{overdue: ttl / 20, pong: ttl / 10, elsewhere: ttl / 5}
}

// Line is a connection and its spare. It is safe for concurrent use.
type Line struct {
	main *nats.Conn
	// linger is how long an unused spare stays open.
	linger time.Duration

	mu      sync.Mutex
	servers []nats.Server // the pool of main
	mainURL string        // of its last server
	spare   *spare
	onSpare bool // requests go to the spare first
	gaveWay bool // no spare is dialed until main is connected again; see giveWay

	dialing  chan struct{} // closed when the dial in progress ends
	dials    int           // since a request was last answered promptly
	nextDial time.Time
	dialErr  error // of the last of those dials
}

type lineKey struct{}

// Of returns the Line that all users of nc share. It blocks while the methods of nc do.
func Of(nc *nats.Conn) *Line {
	shared, _ := natsperm.Local(nc).LoadOrStore(lineKey{}, &Line{main: nc, linger: 30 * time.Second})
	l := shared.(*Line)
	l.noteServers()
	return l
}

// noteServers records what a dial needs, since main may be blocked by then.
func (l *Line) noteServers() {
	servers, url := l.main.ServerPool(), l.main.ConnectedUrl()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.servers = servers
	if url != "" {
		l.mainURL, l.gaveWay = url, false
	}
}

// Send sends a request on nc and waits for the reply.
type Send func(ctx context.Context, nc *nats.Conn) (*nats.Msg, error)

type result struct {
	nc    *nats.Conn
	reply *nats.Msg
	err   error
}

// Request calls send, and calls it again with another connection if the reply is overdue for a heartbeat with this TTL. It
// returns the first reply, and whether there were two calls. A call may outlast Request.
func (l *Line) Request(ctx context.Context, ttl time.Duration, send Send) (reply *nats.Msg, twice bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan result, 2)
	call := func(nc *nats.Conn) {
		if nc == l.main {
			l.noteServers()
		}
		reply, err := send(ctx, nc)
		results <- result{nc, reply, err}
	}
	first, w, began := l.first(), waitsFor(ttl), time.Now()
	go call(first)

	second := make(chan *nats.Conn, 1)
	overdue := time.AfterFunc(w.overdue, func() {
		if nc := l.second(ctx, first, w); nc != nil {
			second <- nc
		}
	})
	defer overdue.Stop()

	for pending := 1; pending > 0; {
		select {
		case nc := <-second:
			twice = true
			pending++
			go call(nc)
		case r := <-results:
			if r.err == nil {
				l.answered(r.nc, twice, time.Since(began) < w.pong)
				return r.reply, twice, nil
			}
			pending--
			err = r.err
			if r.nc != l.main && ctx.Err() == nil {
				err = l.spareFailed(err)
			}
		case <-ctx.Done():
			return nil, twice, l.explain(ctx.Err())
		}
	}
	return nil, twice, l.explain(err)
}

// first returns the connection to try first.
func (l *Line) first() *nats.Conn {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.onSpare {
		return l.main
	}
	l.spare.used = time.Now()
	return l.spare.nc
}

// second returns the connection for the copy of a request that is overdue on first, or nil if there is none.
func (l *Line) second(ctx context.Context, first *nats.Conn, w waits) *nats.Conn {
	due := time.Now().Add(w.elsewhere - w.overdue)
	// If the server answers a ping, JetStream has no leader or this server can't reach it. Only another server can help then.
	responsive := answers(ctx, first, w.pong)
	if responsive && backoff.Sleep(ctx, time.Until(due)) != nil {
		return nil
	}
	other, from, sameServer := l.other(first)
	if other != nil && (!responsive || !sameServer) && answers(ctx, other, w.pong) {
		return other
	}
	if ctx.Err() != nil {
		return nil
	}
	return l.awaitDial(ctx, from, responsive, w)
}

// other returns the connection that is not first, or nil. It also returns the URL of first, and whether both have that URL.
func (l *Line) other(first *nats.Conn) (other *nats.Conn, url string, same bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.spare
	if s == nil {
		return nil, l.mainURL, false
	}
	s.used = time.Now()
	if first == s.nc {
		return l.main, s.url, s.url == l.mainURL
	}
	return s.nc, l.mainURL, s.url == l.mainURL
}

// answered records a reply on nc. raced is true if the request was sent on two connections.
func (l *Line) answered(nc *nats.Conn, raced, prompt bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if prompt { // otherwise a link on which every reply is late would get a dial for each
		l.dials, l.nextDial, l.dialErr = 0, time.Time{}, nil
	}
	if raced {
		l.onSpare = l.spare != nil && l.spare.nc == nc
	}
}

// spareFailed sends the next request to main. It returns the error for the caller, whose own connection is not closed.
func (l *Line) spareFailed(err error) error {
	l.preferMain()
	if errors.Is(err, nats.ErrConnectionClosed) {
		return nats.ErrDisconnected
	}
	return err
}

func (l *Line) preferMain() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.onSpare = false
}

// explain adds to a timeout why there is no spare.
func (l *Line) explain(err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.dialErr == nil || !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	// A server at its limit may close the socket before the reason is read.
	return fmt.Errorf("%w; a second connection for heartbeats failed, so NATS is unreachable or limits connections: %v", err, l.dialErr)
}

// answers reports whether the server of nc answers a ping within limit. It returns by then even if nc is blocked.
func answers(ctx context.Context, nc *nats.Conn, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	pong := make(chan bool, 1)
	go func() { pong <- nc.IsConnected() && ctx.Err() == nil && nc.FlushWithContext(ctx) == nil }()
	select {
	case ok := <-pong:
		return ok
	case <-ctx.Done():
		return false
	}
}

package natsdial

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
)

const (
	// Grace is how long a start waits for a step that a working server completes at once.
	Grace = 250 * time.Millisecond
	// headStart is how long the first server may be silent before the others are probed.
	headStart = 100 * time.Millisecond
)

// errSkipped fails an attempt that says nothing about its server. No handler gets it.
var errSkipped = errors.New("attempt skipped")

// noServer fails the attempts of nats.Connect, before it looks up a name.
type noServer struct{}

func (noServer) InProcessConn() (net.Conn, error) { return nil, dialError{errSkipped} }

// firstRound tries each server once and without a pause, as nats.Connect does, but in the reconnect loop of nats.go.
type firstRound struct {
	link   *link
	choose nats.ReconnectToServerHandler // the caller's; may be nil

	begin sync.Once
	begun chan struct{}
	over  context.Context
	end   context.CancelFunc
	// anyGreeted ends when some server has sent something, or with the round.
	anyGreeted   context.Context
	noteGreeting context.CancelFunc

	mu      sync.Mutex
	left    []nats.Server   // not tried yet
	attempt context.Context // ends when the current attempt is skipped
	skip    context.CancelFunc
	greeted bool // by the server of the current attempt
}

func newFirstRound(l *link, o *nats.Options) *firstRound {
	r := &firstRound{link: l, choose: o.ReconnectToServerCB, begun: make(chan struct{})}
	r.over, r.end = context.WithCancel(context.Background())
	r.anyGreeted, r.noteGreeting = context.WithCancel(r.over)
	o.InProcessServer, o.ReconnectToServerCB = noServer{}, r.next
	return r
}

func (r *firstRound) running() bool { return r != nil && r.over.Err() == nil }

// wait returns when the connection is up, every server has failed, or grace has passed.
func (r *firstRound) wait(grace time.Duration) {
	<-r.begun
	probing := time.AfterFunc(headStart, r.probe)
	select {
	case <-r.over.Done():
		probing.Stop()
	case <-time.After(grace):
	}
}

// next returns the server for the next attempt. nats.go calls it with the connection's mutex held.
func (r *firstRound) next(pool []nats.Server, info nats.ServerInfo) (*nats.Server, time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.begin.Do(func() {
		<-r.link.created
		r.link.nc.Load().Opts.InProcessServer, r.left = nil, pool
		close(r.begun)
	})
	if r.running() && len(r.left) > 0 {
		server := r.left[0]
		r.left, r.greeted = r.left[1:], false
		r.attempt, r.skip = context.WithCancel(context.Background())
		return &server, 0
	}
	r.end()
	// While it has this callback, nats.go closes the connection as soon as one server has used up nats.MaxReconnects.
	r.link.nc.Load().Opts.ReconnectToServerCB = r.choose
	if r.choose == nil {
		return nil, 0
	}
	return r.choose(pool, info)
}

// probe dials the servers that are left, if the current one is silent. The first that greets is tried at once. So one
// hung server does not make Connect return before the connection is up. An order that the caller has fixed is kept.
func (r *firstRound) probe() {
	r.mu.Lock()
	defer r.mu.Unlock()
	var found sync.Once
	for _, server := range r.left {
		o := &r.link.nc.Load().Opts
		clientSpeaksFirst := o.TLSHandshakeFirst || strings.HasPrefix(server.URL.Scheme, "ws")
		if r.greeted || clientSpeaksFirst || o.NoRandomize {
			return
		}
		go func() {
			if r.greets(server.URL.Host) {
				found.Do(func() { r.prefer(server) })
			}
		}()
	}
}

func (r *firstRound) greets(address string) bool {
	c, err := r.link.inner.Dial("tcp", address)
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(r.over, defaultGreeting)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = c.Close() })
	n, _ := c.Read(make([]byte, 1))
	return n > 0
}

// prefer skips to server, unless the current one has greeted by now.
func (r *firstRound) prefer(server nats.Server) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := slices.IndexFunc(r.left, func(s nats.Server) bool { return s.URL == server.URL })
	if i >= 0 && !r.greeted {
		r.left[0], r.left[i] = r.left[i], r.left[0]
		r.skip()
	}
}

// dial dials for the current attempt. Skipping that ends the dial, or closes its result.
func (r *firstRound) dial(network, address string) (net.Conn, error) {
	r.mu.Lock()
	attempt := r.attempt
	r.mu.Unlock()
	var c net.Conn
	done := make(chan error, 1)
	go func() {
		var err error
		if c, err = r.link.inner.Dial(network, address); err == nil {
			context.AfterFunc(attempt, func() { _ = c.Close() })
		}
		done <- err
	}()
	select {
	case <-attempt.Done():
		return nil, errSkipped
	case err := <-done:
		if err != nil {
			return nil, err
		}
		return greetingConn{c, r, attempt}, nil
	}
}

// greetingConn notes that its server has sent something.
type greetingConn struct {
	net.Conn
	round   *firstRound
	attempt context.Context
}

func (c greetingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil && c.attempt.Err() != nil {
		return n, errSkipped
	}
	if n > 0 && c.round.running() {
		c.round.mu.Lock()
		defer c.round.mu.Unlock()
		c.round.greeted = true
		c.round.noteGreeting()
	}
	return n, err
}

package natsdial

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
)

// Connect is nats.Connect for a connection that survives a server's -ERR. With nats.RetryOnFailedConnect it waits at most
// grace for a server.
func Connect(servers string, grace time.Duration, options ...nats.Option) (*nats.Conn, error) {
	l := &link{created: make(chan struct{})}
	nc, err := nats.Connect(servers, append(options[:len(options):len(options)], l.install)...)
	if dial, ok := err.(dialError); ok {
		return nil, dial.error
	}
	if why := l.failures.err(); why != nil && errors.Is(err, nats.ErrNoServers) { // nats.go drops "connection refused"
		return nil, fmt.Errorf("%w: %v", err, why)
	}
	if err != nil {
		return nil, ExplainLogin(err)
	}
	l.nc.Store(nc)
	close(l.created)
	if l.first != nil {
		l.first.wait(grace)
	}
	return nc, nil
}

// Status is nc.Status, but returns nats.CONNECTING if that blocks. Nearly every method of nc blocks while nats.go dials.
func Status(nc *nats.Conn) nats.Status {
	status := make(chan nats.Status, 1)
	go func() { status <- nc.Status() }()
	for range 20 { // in steps, so that a pause of the process does not use up the wait
		select {
		case s := <-status:
			return s
		case <-time.After(time.Millisecond):
		}
	}
	return nats.CONNECTING
}

// QuickStatus returns a function that is like Status, and cheap enough for each request.
func QuickStatus(nc *nats.Conn) func() nats.Status {
	mu := mutexOf(nc)
	return func() nats.Status {
		for tries := 0; mu != nil && tries < 4; tries++ { // publishers hold the mutex for a moment
			if mu.TryRLock() {
				mu.RUnlock()
				return nc.Status()
			}
			runtime.Gosched()
		}
		return Status(nc)
	}
}

// AwaitUp returns an error if nc is known to be down. While [Connect] is still trying its servers for the first time,
// as on a slow link, it waits for the outcome. It calls heard when a server greets, and when that round is over.
func AwaitUp(ctx context.Context, nc *nats.Conn, heard func()) error {
	if l, ok := nc.Opts.CustomDialer.(*link); ok && l.first.running() {
		for _, step := range []context.Context{l.first.anyGreeted, l.first.over} {
			select {
			case <-step.Done():
				heard()
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
	if err := Failure(nc); err != nil {
		return err
	}
	if s := Status(nc); s != nats.CONNECTED && s != nats.CONNECTING { // the latter may only be a busy mutex
		return errors.New(s.String())
	}
	return nil
}

// link is the dialer of one nats.Conn.
type link struct {
	inner    nats.CustomDialer
	nc       atomic.Pointer[nats.Conn]
	created  chan struct{} // closed when nc is set
	first    *firstRound   // nil if nats.Connect dials
	failures failures

	handling sync.Mutex // keeps this package and nats.go from calling an error handler at the same time
	dropped  time.Time  // when a server last closed the socket after an -ERR; used by the read loop
}

// install is the last option of the connection.
func (l *link) install(o *nats.Options) error {
	if o.InProcessServer != nil {
		return nil
	}
	l.inner = dialerOf(o)
	o.CustomDialer, o.ReconnectErrCB = l, l.attemptFailed(o.ReconnectErrCB)
	if handle := o.AsyncErrorCB; handle != nil {
		o.AsyncErrorCB = func(nc *nats.Conn, sub *nats.Subscription, err error) {
			l.handling.Lock()
			defer l.handling.Unlock()
			handle(nc, sub, err)
		}
	}
	if o.RetryOnFailedConnect && o.MaxReconnect != 0 { // with 0, nats.go never dials in the background
		l.first = newFirstRound(l, o)
	}
	return nil
}

// attemptFailed returns a handler that records the error of an attempt and then calls next, which may be nil.
func (l *link) attemptFailed(next nats.ConnErrHandler) nats.ConnErrHandler {
	return func(nc *nats.Conn, err error) {
		if dial, ok := errors.AsType[dialError](err); ok {
			err = dial.error
		} else if !errors.Is(err, nats.ErrServerNotInPool) {
			err = ExplainLogin(err)
			l.failures.handshakeFailed(err)
		}
		if next != nil && !errors.Is(err, errSkipped) {
			l.handling.Lock()
			defer l.handling.Unlock()
			next(nc, err)
		}
	}
}

// dialerOf returns the dialer that nats.go uses.
func dialerOf(o *nats.Options) nats.CustomDialer {
	if o.CustomDialer != nil {
		return o.CustomDialer
	}
	return tcpDialer(o)
}

// tcpDialer returns the dialer that nats.go uses unless there is a custom one.
func tcpDialer(o *nats.Options) *net.Dialer {
	tcp := *cmp.Or(o.Dialer, &net.Dialer{Timeout: o.Timeout})
	if o.AllowMultipathTCP != nil {
		tcp.SetMultipathTCP(*o.AllowMultipathTCP)
	}
	return &tcp
}

func skipsTLS(d nats.CustomDialer) bool {
	s, ok := d.(interface{ SkipTLSHandshake() bool })
	return ok && s.SkipTLSHandshake()
}

// SkipTLSHandshake forwards the optional method of nats.CustomDialer.
func (l *link) SkipTLSHandshake() bool { return skipsTLS(l.inner) }

func (l *link) Dial(network, address string) (net.Conn, error) {
	dial := l.inner.Dial
	if l.first.running() {
		dial = l.first.dial
	}
	c, err := dial(network, address)
	l.failures.dialed(address, err)
	if err != nil {
		return nil, dialError{err}
	}
	return &socket{Conn: c, link: l}, nil
}

// socket installs an errFilter when its handshake is over.
type socket struct {
	net.Conn
	link     *link
	shaken   bool // the handshake is over, so only the read loop reads
	up       bool // the read loop has begun
	filtered bool
}

// SetDeadline notes the end of the handshake, at which nats.go clears the deadline. It holds the connection's mutex then,
// so the read loop has not begun.
func (s *socket) SetDeadline(t time.Time) error {
	if t.IsZero() && !s.shaken {
		s.shaken = true
		s.filter()
		if s.link.first.running() {
			s.link.nc.Load().Reconnects = 0 // nats.go has counted this attempt as one
		}
	}
	return s.Conn.SetDeadline(t)
}

// Write hides a reset during the handshake. A server that refuses a certificate sends an alert and closes the socket,
// and only the read that follows can return that alert.
func (s *socket) Write(p []byte) (int, error) {
	n, err := s.Conn.Write(p)
	if err != nil && !s.shaken && (errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET)) {
		return len(p), nil
	}
	return n, err
}

func (s *socket) Read(p []byte) (int, error) {
	if s.shaken && !s.up { // the read loop runs only after a handshake that succeeded
		s.up = true
		s.link.failures.connected()
		if d, ok := s.link.inner.(*dialer); ok {
			d.forgetSilentAddresses()
		}
		if s.link.first.running() {
			s.link.first.end()
		}
	}
	n, err := s.Conn.Read(p)
	if s.shaken && !s.filtered { // nats.Connect had not returned the connection at the end of the handshake
		s.filter()
	}
	return n, err
}

func (s *socket) filter() {
	if nc := s.link.nc.Load(); nc != nil {
		s.filtered = true
		filterErrors(nc, s)
		checkCertificateName(nc, new(nats.Server))
	}
}

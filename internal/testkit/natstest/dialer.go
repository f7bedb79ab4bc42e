package natstest

import (
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
)

// Dialer is a nats.CustomDialer with faults in the client's own sockets, which block or fail its calls. The zero value
// passes everything. For faults further along the network, use a Relay.
type Dialer struct {
	// Dials counts the calls of Dial.
	Dials atomic.Int32
	// Write, if it is set before the first dial, is called in place of each socket's Write.
	Write func(c net.Conn, p []byte) (int, error)

	refuses atomic.Bool
	thawed  atomic.Pointer[<-chan struct{}] // set by Freeze

	mu      sync.Mutex
	sockets []*socket
	hung    string
}

// Dial implements nats.CustomDialer.
func (d *Dialer) Dial(network, address string) (net.Conn, error) {
	d.Dials.Add(1)
	d.awaitThaw()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.refuses.Load() {
		return nil, errors.New("the test refuses the dial")
	}
	if address == d.hung {
		return nil, os.ErrDeadlineExceeded
	}
	c, err := net.DialTimeout(network, address, processTimeout)
	if err != nil {
		return nil, err
	}
	s := &socket{Conn: c, dialer: d, address: address}
	d.sockets = append(d.sockets, s)
	return s, nil
}

// Refuse sets whether dials fail. Open sockets stay open.
func (d *Dialer) Refuse(refuses bool) { d.refuses.Store(refuses) }

// Isolate closes the open sockets, and makes dials fail until Refuse(false).
func (d *Dialer) Isolate() {
	d.Refuse(true)
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, s := range d.sockets {
		_ = s.Close() // it may be closed already
	}
	d.sockets = nil
}

// Freeze blocks all dials and writes until the test ends. nats.go holds the connection's mutex during both, so whatever
// waits for the network waits for ever.
func (d *Dialer) Freeze(tb testing.TB) {
	ended := tb.Context().Done()
	d.thawed.Store(&ended)
}

func (d *Dialer) awaitThaw() {
	if thawed := d.thawed.Load(); thawed != nil {
		<-*thawed
	}
}

// Download holds what the open sockets receive, as if it were queued behind a download. Release it before closing them.
func (d *Dialer) Download() (release func()) {
	return d.hold(func(s *socket) *sync.Mutex { return &s.reads })
}

// Upload blocks the writes to the open sockets, and with them the methods of their connections. Release it before closing them.
func (d *Dialer) Upload() (release func()) {
	return d.hold(func(s *socket) *sync.Mutex { return &s.writes })
}

func (d *Dialer) hold(way func(*socket) *sync.Mutex) (release func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	held := d.sockets
	for _, s := range held {
		way(s).Lock()
	}
	return sync.OnceFunc(func() {
		for _, s := range held {
			way(s).Unlock()
		}
	})
}

// Hang drops all traffic with the address from now on. A dial to it times out.
func (d *Dialer) Hang(address string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.hung = address
	for _, s := range d.sockets {
		if s.address == address {
			s.drops.Store(true)
		}
	}
}

type socket struct {
	net.Conn
	dialer        *Dialer
	address       string
	reads, writes sync.Mutex // locked while that way is held
	drops         atomic.Bool
}

// passes waits while the way is held, and reports whether its bytes are delivered.
func (s *socket) passes(way *sync.Mutex) bool {
	way.Lock()
	defer way.Unlock()
	return !s.drops.Load()
}

func (s *socket) Read(p []byte) (int, error) {
	for {
		if n, err := s.Conn.Read(p); err != nil || s.passes(&s.reads) {
			return n, err
		}
	}
}

func (s *socket) Write(p []byte) (int, error) {
	s.dialer.awaitThaw()
	if !s.passes(&s.writes) {
		return len(p), nil
	}
	if s.dialer.Write != nil {
		return s.dialer.Write(s.Conn, p)
	}
	return s.Conn.Write(p)
}

package natstest

import (
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// Jammer is a nats.CustomDialer whose sockets can be stopped. The zero value passes everything.
type Jammer struct {
	// Dials counts the calls of Dial.
	Dials atomic.Int32

	mu      sync.Mutex
	sockets []*jammed
	hung    string
}

// Dial implements nats.CustomDialer.
func (j *Jammer) Dial(network, address string) (net.Conn, error) {
	j.Dials.Add(1)
	j.mu.Lock()
	defer j.mu.Unlock()
	if address == j.hung {
		return nil, os.ErrDeadlineExceeded
	}
	c, err := net.DialTimeout(network, address, 10*time.Second)
	if err != nil {
		return nil, err
	}
	s := &jammed{Conn: c, address: address}
	j.sockets = append(j.sockets, s)
	return s, nil
}

// Download holds what the open sockets receive, as if it were queued behind a download. Release it before closing them.
func (j *Jammer) Download() (release func()) {
	return j.hold(func(s *jammed) *sync.Mutex { return &s.reads })
}

// Upload blocks the writes to the open sockets, and with them the methods of their connections. Release it before closing them.
func (j *Jammer) Upload() (release func()) {
	return j.hold(func(s *jammed) *sync.Mutex { return &s.writes })
}

func (j *Jammer) hold(way func(*jammed) *sync.Mutex) (release func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	held := j.sockets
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
func (j *Jammer) Hang(address string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.hung = address
	for _, s := range j.sockets {
		if s.address == address {
			s.drops.Store(true)
		}
	}
}

type jammed struct {
	net.Conn
	address       string
	reads, writes sync.Mutex // locked while that way is held
	drops         atomic.Bool
}

// passes waits while the way is held, and reports whether its bytes are delivered.
func (s *jammed) passes(way *sync.Mutex) bool {
	way.Lock()
	defer way.Unlock()
	return !s.drops.Load()
}

func (s *jammed) Read(p []byte) (int, error) {
	for {
		if n, err := s.Conn.Read(p); err != nil || s.passes(&s.reads) {
			return n, err
		}
	}
}

func (s *jammed) Write(p []byte) (int, error) {
	if !s.passes(&s.writes) {
		return len(p), nil
	}
	return s.Conn.Write(p)
}

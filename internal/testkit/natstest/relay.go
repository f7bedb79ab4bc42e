package natstest

import (
	"bytes"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Quality describes a network path. The zero value is as fast as the loopback.
type Quality struct {
	// Delay is added in each direction.
	Delay time.Duration
	// BitsPerSecond limits each direction of each connection, unless it is 0.
	BitsPerSecond int
}

// Relay carries TCP connections to a server, with the faults of a network. It is safe for concurrent use.
type Relay struct {
	// ErrorDue makes the relay add an -ERR to what the server sends. The relay clears it when it does so.
	ErrorDue atomic.Bool

	listener net.Listener
	quality  Quality
	target   func() string
	closed   chan struct{}

	uploadDelay atomic.Int64 // a time.Duration
	muted       atomic.Bool
	stall       atomic.Pointer[stall] // the latest
	trigger     atomic.Pointer[trigger]
	meter       atomic.Pointer[Meter]
	accepted    atomic.Int64
	rewrite     atomic.Pointer[func([]byte) int]

	mu      sync.Mutex
	state   RelayState
	conns   map[net.Conn]bool
	holds   [2]int    // by direction
	changed sync.Cond // of holds and conns
	wg      sync.WaitGroup
}

// RelayState says what a Relay does with new connections.
type RelayState int

// The states of a Relay.
const (
	Carrying RelayState = iota
	Refusing            // each new connection is closed at once
	Silent              // each new connection stays open, and gets no answer
)

// NewRelay starts a relay to a host and port, and closes it when the test ends.
func NewRelay(tb testing.TB, address string) *Relay {
	tb.Helper()
	r, err := StartRelay(Quality{}, func() string { return address })
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(r.Close)
	return r
}

// StartRelay starts a relay that the caller must close. target returns the address to dial, or "" while there is no server.
func StartRelay(q Quality, target func() string) (*Relay, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	r := &Relay{listener: listener, quality: q, closed: make(chan struct{}), target: target, conns: map[net.Conn]bool{}}
	r.changed.L = &r.mu
	r.wg.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			r.accepted.Add(1)
			r.wg.Go(func() { r.serve(client) })
		}
	})
	return r, nil
}

// Addr returns the host and port that clients dial.
func (r *Relay) Addr() string { return r.listener.Addr().String() }

// URL returns Addr as a NATS URL.
func (r *Relay) URL() string { return "nats://" + r.Addr() }

// Accepted returns how many connections the relay has accepted. It grows when a client reconnects.
func (r *Relay) Accepted() int { return int(r.accepted.Load()) }

// Meter makes m see the connections that the relay accepts from now on. They must be those of clients, without TLS.
func (r *Relay) Meter(m *Meter) { r.meter.Store(m) }

// Set breaks every connection, and decides what happens to new ones.
func (r *Relay) Set(state RelayState) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.state = state
	for c := range r.conns {
		_ = c.Close() // it may be closed already
	}
	clear(r.conns)
	r.changed.Broadcast()
}

// Stall makes the relay pass nothing and close nothing until resume is called.
func (r *Relay) Stall() (resume func()) {
	return r.StallFlows(func(Flow) time.Duration { return 0 })
}

// Flow is one direction of a connection.
type Flow struct {
	// System reports whether the connection is the route of the system account $SYS, which carries Raft.
	System bool
}

// StallFlows is like Stall, but each flow stays stalled for its lag after resume is called, as when each TCP sender
// waits for its own retransmission timer. lag is called at most once for each flow, and for several at once.
func (r *Relay) StallFlows(lag func(Flow) time.Duration) (resume func()) {
	s := &stall{lag: lag, resumed: make(chan struct{})}
	r.stall.Store(s)
	return sync.OnceFunc(func() {
		s.ended = time.Now()
		close(s.resumed)
	})
}

type stall struct {
	lag     func(Flow) time.Duration
	resumed chan struct{}
	ended   time.Time // set before resumed is closed
}

// await returns once the stall is over for a flow, or the relay is closed.
func (s *stall) await(f Flow, closed <-chan struct{}) {
	select {
	case <-s.resumed:
	case <-closed:
		return
	}
	select {
	case <-time.After(time.Until(s.ended.Add(s.lag(f)))):
	case <-closed:
	}
}

// HoldUploads holds back what clients send until release is called. Unlike stalls, holds may overlap.
func (r *Relay) HoldUploads() (release func()) { return r.hold(upload) }

// HoldDownloads is HoldUploads for what the server sends.
func (r *Relay) HoldDownloads() (release func()) { return r.hold(download) }

func (r *Relay) hold(way direction) (release func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.holds[way]++
	return sync.OnceFunc(func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.holds[way]--
		r.changed.Broadcast()
	})
}

// awaitRelease returns once a direction is not held, or Set has broken the connection.
func (r *Relay) awaitRelease(way direction, c net.Conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.holds[way] > 0 && r.conns[c] {
		r.changed.Wait()
	}
}

// Rewrite lets f change what clients send, in place. f returns how many bytes at the end must wait for what follows.
func (r *Relay) Rewrite(f func(sent []byte) (kept int)) { r.rewrite.Store(&f) }

// Mute drops all that the server sends after this call.
func (r *Relay) Mute() { r.muted.Store(true) }

// DelayUploads adds a delay to what clients send.
func (r *Relay) DelayUploads(d time.Duration) { r.uploadDelay.Store(int64(d)) }

// At calls f the next time that a client sends marker. The end of the marker, and all that follows it on that connection,
// waits until f returns.
func (r *Relay) At(marker string, f func()) { r.trigger.Store(&trigger{[]byte(marker), f}) }

type trigger struct {
	marker []byte
	call   func()
}

// watch looks for the marker of At in a client's bytes. A marker may arrive in pieces, so it returns the bytes to search again.
func (r *Relay) watch(earlier, sent []byte) (rest []byte) {
	t := r.trigger.Load()
	if t == nil {
		return nil
	}
	seen := append(earlier, sent...)
	if bytes.Contains(seen, t.marker) && r.trigger.CompareAndSwap(t, nil) {
		t.call()
		return nil
	}
	return seen[max(0, len(seen)-len(t.marker)+1):]
}

// Close breaks every connection, and waits for the relay to stop.
func (r *Relay) Close() {
	if r.listener.Close() == nil { // the first call
		close(r.closed)
	}
	r.Set(Refusing)
	r.wg.Wait()
}

// track makes a connection one that Set breaks, and returns the relay's state.
func (r *Relay) track(c net.Conn) RelayState {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.conns[c] = true
	return r.state
}

func (r *Relay) drop(c net.Conn) {
	_ = c.Close()
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.conns, c)
}

func (r *Relay) serve(client net.Conn) {
	state := r.track(client)
	if state == Silent {
		return // Set closes it
	}
	defer r.drop(client)
	target := r.target()
	if state == Refusing || target == "" {
		return
	}
	server, err := net.DialTimeout("tcp", target, processTimeout)
	if err != nil {
		return
	}
	defer r.drop(server)
	if r.track(server) != Carrying {
		return
	}
	if m := r.meter.Load(); m != nil {
		client = m.watch(client)
	}
	var wg sync.WaitGroup
	var system atomic.Bool
	wg.Go(func() { r.carry(client, server, upload, &system) })
	wg.Go(func() { r.carry(server, erringConn{client, &r.ErrorDue}, download, &system) })
	wg.Wait()
}

// erringConn is a client's connection. If an error is due, it follows the next PONG, where it divides no message.
type erringConn struct {
	net.Conn
	due *atomic.Bool
}

func (c erringConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if err == nil && bytes.HasSuffix(p, []byte("PONG\r\n")) && c.due.Swap(false) {
		_, err = io.WriteString(c.Conn, "-ERR 'Maximum Payload Violation'\r\n")
	}
	return n, err
}

type direction int

const (
	upload direction = iota // from the client
	download
)

// systemRoute is in the INFO that opens the system account's route.
const systemRoute = `"route_account":"$SYS"`

// packet is some bytes on their way.
type packet struct {
	bytes   []byte
	arrives time.Time
}

// carry copies one direction until it ends. What was sent before the end still arrives, as it does after a process was killed.
// system is set once either direction shows that the connection is the system account's route.
func (r *Relay) carry(from, to net.Conn, way direction, system *atomic.Bool) {
	const packetBytes, packetsInFlight = 16 << 10, 32
	inFlight := make(chan packet, packetsInFlight)
	go func() {
		defer close(inFlight)
		var free time.Time // when the path has sent all earlier packets
		var watched, kept []byte
		for buf := make([]byte, packetBytes); ; {
			n, err := from.Read(buf)
			if now := time.Now(); free.Before(now) {
				free = now
			}
			if r.quality.BitsPerSecond > 0 {
				free = free.Add(time.Duration(8*n) * time.Second / time.Duration(r.quality.BitsPerSecond))
			}
			p := packet{bytes: bytes.Clone(buf[:n]), arrives: free.Add(r.quality.Delay)}
			if bytes.Contains(p.bytes, []byte(systemRoute)) {
				system.Store(true)
			}
			if way == upload {
				p.arrives = p.arrives.Add(time.Duration(r.uploadDelay.Load()))
				watched = r.watch(watched, p.bytes)
				if rewrite := r.rewrite.Load(); rewrite != nil {
					p.bytes = slices.Concat(kept, p.bytes)
					end := len(p.bytes) - (*rewrite)(p.bytes)
					if err == nil {
						p.bytes, kept = p.bytes[:end], p.bytes[end:]
					}
				}
			}
			if way == upload || !r.muted.Load() {
				inFlight <- p
			}
			if err != nil {
				return
			}
		}
	}()
	server := to
	if way == download {
		server = from
	}
	var passed *stall
	for p := range inFlight {
		time.Sleep(time.Until(p.arrives)) // Real time: the delay of the path.
		if s := r.stall.Load(); s != passed {
			s.await(Flow{System: system.Load()}, r.closed)
			passed = s
		}
		r.awaitRelease(way, server)
		_, _ = to.Write(p.bytes) // after an error, the other direction delivers its bytes and then closes from
	}
	_ = to.Close()
}

package life

import (
	"bytes"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// quality describes a network path. The zero value is as fast as the loopback.
type quality struct {
	// delay is added in each direction.
	delay time.Duration
	// bitsPerSecond limits each direction of each connection, unless it is 0.
	bitsPerSecond int
}

// link carries TCP connections to a port of a child process, which gets another port at each start. It is safe for concurrent use.
type link struct {
	listener net.Listener
	quality  quality
	// target returns the address to dial, or "" while no process has it.
	target func() string
	// errorDue makes the link add an -ERR to what the server sends, once.
	errorDue atomic.Bool

	mu    sync.Mutex
	state linkState
	conns map[net.Conn]bool
	wg    sync.WaitGroup
}

type linkState int

const (
	carrying linkState = iota
	refusing           // each new connection is closed at once
	silent             // each new connection stays open, and gets no answer
)

func newLink(q quality, target func() string) (*link, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	l := &link{listener: listener, quality: q, target: target, conns: map[net.Conn]bool{}}
	l.wg.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			l.wg.Go(func() { l.serve(client) })
		}
	})
	return l, nil
}

func (l *link) addr() string { return l.listener.Addr().String() }

// set breaks every connection, and decides what happens to new ones.
func (l *link) set(state linkState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.state = state
	for c := range l.conns {
		_ = c.Close() // it may be closed already
	}
	clear(l.conns)
}

func (l *link) close() {
	_ = l.listener.Close()
	l.set(refusing)
	l.wg.Wait()
}

// track makes a connection one that set breaks, and returns the link's state.
func (l *link) track(c net.Conn) linkState {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conns[c] = true
	return l.state
}

func (l *link) drop(c net.Conn) {
	_ = c.Close()
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.conns, c)
}

func (l *link) serve(client net.Conn) {
	state := l.track(client)
	if state == silent {
		return // set closes it
	}
	defer l.drop(client)
	target := l.target()
	if state == refusing || target == "" {
		return
	}
	server, err := net.DialTimeout("tcp", target, 5*time.Second)
	if err != nil {
		return
	}
	defer l.drop(server)
	if l.track(server) != carrying {
		return
	}
	var wg sync.WaitGroup
	wg.Go(func() { l.quality.carry(client, server) })
	wg.Go(func() { l.quality.carry(server, erringConn{client, &l.errorDue}) })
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

// packet is some bytes on their way.
type packet struct {
	bytes   []byte
	arrives time.Time
}

// carry copies one direction until it ends. What was sent before the end still arrives, as it does after a process was killed.
func (q quality) carry(from, to net.Conn) {
	const packetBytes, packetsInFlight = 16 << 10, 32
	inFlight := make(chan packet, packetsInFlight)
	go func() {
		defer close(inFlight)
		var free time.Time // when the path has sent all earlier packets
		for buf := make([]byte, packetBytes); ; {
			n, err := from.Read(buf)
			if now := time.Now(); free.Before(now) {
				free = now
			}
			if q.bitsPerSecond > 0 {
				free = free.Add(time.Duration(8*n) * time.Second / time.Duration(q.bitsPerSecond))
			}
			inFlight <- packet{bytes: append([]byte(nil), buf[:n]...), arrives: free.Add(q.delay)}
			if err != nil {
				return
			}
		}
	}()
	for p := range inFlight {
		time.Sleep(time.Until(p.arrives))
		if _, err := to.Write(p.bytes); err != nil {
			_ = from.Close() // which ends the loop
		}
	}
	_ = to.Close()
}

package eviction

import (
	"bytes"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
)

// wire connects one client to a server on virtual time. Unlike a link, it delays both directions and buffers them.
type wire struct {
	server nats.InProcessConnProvider

	mu    sync.Mutex
	delay time.Duration
	isCut bool
	// resumed is nil unless the wire is paused.
	resumed chan struct{}
	ends    []net.Conn
}

// InProcessConn implements nats.InProcessConnProvider.
func (w *wire) InProcessConn() (net.Conn, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.isCut || w.resumed != nil {
		return nil, errors.New("the wire is down")
	}

	far, err := w.server.InProcessConn()
	if err != nil {
		return nil, err
	}
	client, near := net.Pipe()
	w.ends = []net.Conn{near, far}

	greeted := new(atomic.Bool)
	go w.carry(near, far, greeted)
	go w.carry(far, near, greeted)
	return client, nil
}

// carry copies one direction. It delays nothing until the first PONG, since nats.go holds a mutex during its handshake,
// and virtual time stands still while a goroutine waits for a mutex.
func (w *wire) carry(from, to net.Conn, greeted *atomic.Bool) {
	type packet struct {
		bytes   []byte
		arrives time.Time // zero during the handshake
	}
	inFlight := make(chan packet, 2048)
	go func() {
		defer close(inFlight)
		for buffer := make([]byte, 16<<10); ; {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}

			p := packet{bytes: bytes.Clone(buffer[:n])}
			if greeted.Load() {
				delay, _ := w.state()
				p.arrives = time.Now().Add(delay)
			} else if bytes.Contains(p.bytes, []byte("PONG\r\n")) {
				greeted.Store(true)
			}
			inFlight <- p
		}
	}()

	for p := range inFlight {
		if !p.arrives.IsZero() {
			time.Sleep(time.Until(p.arrives)) // Real time: none passes, since the wire is virtual.
			if _, resumed := w.state(); resumed != nil {
				<-resumed
			}
		}
		_, _ = to.Write(p.bytes) // after an error, the other direction closes from
	}
	_ = to.Close()
}

func (w *wire) state() (delay time.Duration, resumed chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.delay, w.resumed
}

// cut loses what is in flight, closes the connection, and refuses new ones.
func (w *wire) cut() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.isCut = true
	for _, end := range w.ends {
		_ = end.Close() // it may be closed already
	}
	w.resume()
}

// pause holds both directions back, and refuses new connections.
func (w *wire) pause() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.resumed == nil {
		w.resumed = make(chan struct{})
	}
}

// open ends a cut or a pause, and sets the delay of each direction.
func (w *wire) open(delay time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.isCut, w.delay = false, delay
	w.resume()
}

// resume needs the mutex.
func (w *wire) resume() {
	if w.resumed != nil {
		close(w.resumed)
		w.resumed = nil
	}
}

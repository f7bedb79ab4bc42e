package server_test

import (
	"context"
	"net"
	"sync"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// listen returns a listener for a nova server on s, and the function that dials it. On virtual time it uses pipes.
func listen(t *testing.T, s *natstest.Server) (net.Listener, dialFunc) {
	t.Helper()
	if s.IsVirtual() {
		l := &pipeListener{accepted: make(chan net.Conn), closed: make(chan struct{})}
		return l, l.dial
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.Must(t, err)
	return l, new(net.Dialer).DialContext
}

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

type pipeListener struct {
	accepted chan net.Conn
	closed   chan struct{}
	once     sync.Once
}

func (l *pipeListener) dial(context.Context, string, string) (net.Conn, error) {
	near, far := net.Pipe()
	select {
	case l.accepted <- far:
		return near, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.accepted:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }

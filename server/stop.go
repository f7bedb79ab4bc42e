package server

import (
	"context"
	"errors"
	"net"
	"net/http"
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
)

const (
	// idleGrace is how long idle connections stay open after Shutdown was called. A request that is on its way is told
	// that nothing was written. If its connection were closed, the client could not know that.
	idleGrace = 250 * time.Millisecond
	// responseGrace is how long clients may take to read their responses, once every write has its outcome.
	responseGrace = 2 * time.Second
)

// serving is one call of Serve.
type serving struct {
	http     *http.Server
	listener net.Listener
}

// onceListener is a listener that both Shutdown and net/http may close.
type onceListener struct {
	net.Listener
	close func() error
}

func (l *onceListener) Close() error { return l.close() }

func (s *Server) countConn(_ net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		s.conns.Add(1)
	case http.StateClosed, http.StateHijacked:
		s.conns.Add(-1)
	default:
	}
}

// lastOnConnection tells a client that calls during Shutdown to send nothing more on its connection. For HTTP/2,
// net/http turns the header into a GOAWAY.
func (s *Server) lastOnConnection(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if s.shuttingDown() {
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, q)
	})
}

// awaitConns waits until no connection is open, or until the deadline.
func (s *Server) awaitConns(ctx context.Context, deadline time.Time) {
	for s.conns.Load() > 0 && time.Now().Before(deadline) {
		if backoff.Sleep(ctx, 5*time.Millisecond) != nil {
			return
		}
	}
}

// closeConns closes each connection once its responses are sent, and the rest after responseGrace. A write deadline
// would not do: it does not free an HTTP/2 handler whose client has stopped reading from the socket.
func closeConns(ctx context.Context, all []serving) error {
	grace, cancel := context.WithTimeout(ctx, responseGrace)
	defer cancel()
	var errs []error
	for _, v := range all {
		if v.http.Shutdown(grace) != nil {
			errs = append(errs, ctx.Err(), v.http.Close())
		}
	}
	return errors.Join(errs...)
}

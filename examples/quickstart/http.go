package quickstart

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// Server is an HTTP server that can listen before it has a handler, and stop without losing a request.
type Server struct {
	Addr string

	handler  atomic.Pointer[http.Handler]
	srv      *http.Server
	listener net.Listener
	cutOff   context.CancelFunc // ends the contexts of all requests
	busy     sync.WaitGroup     // the connections, including upgraded ones

	// A connection is arriving until its first request has reached the handler, or it has begun HTTP/2.
	arriving sync.Map       // of net.Conn
	arrivals sync.WaitGroup // the accept loop and the arriving connections
}

// connKey is the context key of a request's connection.
type connKey struct{}

// Listen serves at an address, or for "fd:3" and "fd:4" on a socket that systemd or another parent has passed. Without a handler, only
// /livez succeeds until Serve.
func Listen(addr string, log *slog.Logger, handler ...http.Handler) (*Server, error) {
	l, err := listen(addr)
	if err != nil {
		return nil, err
	}
	return start(l, log, handler...), nil
}

// ListenTLS serves HTTP/2 and HTTP/1.1 over TLS at an address, or on an inherited socket as Listen does.
func ListenTLS(addr string, config *tls.Config, log *slog.Logger, handler http.Handler) (*Server, error) {
	l, err := listen(addr)
	if err != nil {
		return nil, err
	}
	config = config.Clone()
	config.NextProtos = []string{"h2", "http/1.1"}
	return start(tls.NewListener(l, config), log, handler), nil
}

func listen(addr string) (net.Listener, error) {
	fd, inherited := map[string]uintptr{"fd:3": 3, "fd:4": 4}[addr]
	if !inherited {
		return net.Listen("tcp", addr)
	}
	file := os.NewFile(fd, addr)
	defer file.Close()
	return net.FileListener(file)
}

func start(l net.Listener, log *slog.Logger, handler ...http.Handler) *Server {
	requests, cutOff := context.WithCancel(context.Background())
	s := &Server{listener: l, cutOff: cutOff}
	for _, h := range handler {
		s.Serve(h)
	}
	s.Addr = s.listener.Addr().String()
	s.srv = &http.Server{
		Handler: http.HandlerFunc(s.serve), ConnState: s.count,
		ReadHeaderTimeout: 5 * time.Second, ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelWarn),
		BaseContext: func(net.Listener) context.Context { return requests },
		ConnContext: func(ctx context.Context, conn net.Conn) context.Context {
			return context.WithValue(ctx, connKey{}, conn)
		},
	}
	s.arrivals.Go(func() {
		if err := s.srv.Serve(s.listener); !errors.Is(err, net.ErrClosed) {
			log.Error("http: no longer accepting", "addr", s.Addr, "err", err)
		}
	})
	return s
}

// Serve sets the handler.
func (s *Server) Serve(h http.Handler) { s.handler.Store(&h) }

func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	s.arrived(r.Context().Value(connKey{}).(net.Conn))
	if r.ProtoMajor == 1 { // http.Server forgets an upgraded connection, but a proxy's handler runs until that ends
		s.busy.Add(1)
		defer s.busy.Done()
	}
	if h := s.handler.Load(); h != nil {
		(*h).ServeHTTP(w, r)
	} else if r.URL.Path != "/livez" {
		http.Error(w, "loading", http.StatusServiceUnavailable)
	}
}

func (s *Server) count(conn net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		s.busy.Add(1)
		s.arrivals.Add(1)
		s.arriving.Store(conn, nil)
	case http.StateIdle:
		s.arrived(conn)
	case http.StateClosed, http.StateHijacked:
		s.arrived(conn)
		s.busy.Done()
	}
}

func (s *Server) arrived(conn net.Conn) {
	if _, ok := s.arriving.LoadAndDelete(conn); ok {
		s.arrivals.Done()
	}
}

// Shutdown stops accepting, and gives the open connections grace to finish. That includes upgraded ones.
func (s *Server) Shutdown(grace time.Duration) error {
	defer s.cutOff()
	_ = s.listener.Close() // it fails only if the accept loop has closed it
	s.srv.SetKeepAlivesEnabled(false)
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.arrivals.Wait()                        // http.Server.Shutdown would drop their requests
		_ = s.srv.Shutdown(context.Background()) // it tells HTTP/2 clients to leave, and has no listener left to fail on
		s.busy.Wait()
	}()
	select {
	case <-done:
		return nil
	case <-time.After(grace):
		return errors.Join(fmt.Errorf("requests on %s cut off after %v", s.Addr, grace), s.srv.Close())
	}
}

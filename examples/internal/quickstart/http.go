package quickstart

import (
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
	busy     sync.WaitGroup // the accept loop and the connections
}

// Listen serves at an address, or for "fd:3" and "fd:4" on a socket that systemd or another parent has passed. Without a handler, only
// /livez succeeds until Serve.
func Listen(addr string, log *slog.Logger, handler ...http.Handler) (*Server, error) {
	l, err := listen(addr)
	if err != nil {
		return nil, err
	}
	return start(l, log, handler...), nil
}

// ListenTLS serves HTTPS at an address, or on an inherited socket as Listen does.
func ListenTLS(addr string, config *tls.Config, log *slog.Logger, handler http.Handler) (*Server, error) {
	l, err := listen(addr)
	if err != nil {
		return nil, err
	}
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
	s := &Server{listener: l}
	for _, h := range handler {
		s.Serve(h)
	}
	s.Addr = s.listener.Addr().String()
	s.srv = &http.Server{
		Handler: http.HandlerFunc(s.serve), ConnState: s.count,
		ReadHeaderTimeout: 5 * time.Second, ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelWarn),
	}
	s.busy.Go(func() {
		if err := s.srv.Serve(s.listener); !errors.Is(err, net.ErrClosed) {
			log.Error("http: no longer accepting", "addr", s.Addr, "err", err)
		}
	})
	return s
}

// Serve sets the handler.
func (s *Server) Serve(h http.Handler) { s.handler.Store(&h) }

func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	if h := s.handler.Load(); h != nil {
		(*h).ServeHTTP(w, r)
	} else if r.URL.Path != "/livez" {
		http.Error(w, "loading", http.StatusServiceUnavailable)
	}
}

func (s *Server) count(_ net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		s.busy.Add(1)
	case http.StateClosed, http.StateHijacked:
		s.busy.Done()
	}
}

// Shutdown stops accepting, and gives the open connections grace to finish. http.Server.Shutdown would drop a request that
// arrives on a connection which it has just accepted.
func (s *Server) Shutdown(grace time.Duration) error {
	_ = s.listener.Close() // it fails only if the accept loop has closed it
	s.srv.SetKeepAlivesEnabled(false)
	done := make(chan struct{})
	go func() { s.busy.Wait(); close(done) }()
	select {
	case <-done:
		return nil
	case <-time.After(grace):
		return errors.Join(fmt.Errorf("requests on %s cut off after %v", s.Addr, grace), s.srv.Close())
	}
}

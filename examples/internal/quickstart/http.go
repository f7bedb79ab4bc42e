package quickstart

import (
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

// Listen serves at an address, or for "fd:3" on the socket that systemd or another parent has passed. Without a handler, only
// /livez succeeds until Serve.
func Listen(addr string, log *slog.Logger, handler ...http.Handler) (_ *Server, err error) {
	s := new(Server)
	if addr == "fd:3" {
		file := os.NewFile(3, addr)
		defer file.Close()
		s.listener, err = net.FileListener(file)
	} else {
		s.listener, err = net.Listen("tcp", addr)
	}
	if err != nil {
		return nil, err
	}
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
	return s, nil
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

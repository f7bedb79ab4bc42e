// Package natstest runs a nats-server with JetStream inside the process or as a child process. It is for tests, demos
// and examples only: nothing that ships may import it.
//
// No field or method names a type of nats-server, or else each importer would compile hundreds of its functions.
package natstest

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
)

// Options configures a Server. The zero value accepts any loopback client and uses a temporary directory.
type Options struct {
	// StoreDir holds JetStream's files; "" makes a temporary folder, which Shutdown removes.
	StoreDir string
	// Token, or User and Password, are the required credentials. By default there are none.
	Token          string
	User, Password string
	// Domain is the JetStream domain; none by default.
	Domain string
	// MaxPayload is the largest message in bytes; 0 is the server's default of 1 MiB.
	MaxPayload int32
	// StartTimeout bounds the wait until the server accepts clients; default 1 min.
	StartTimeout time.Duration
	// Tune is nil or a func(*server.Options), which modifies the nats-server options before each start.
	Tune any
}

// tuneOf returns o.Tune, which may be nil. It panics on another type.
func tuneOf(o Options) func(*server.Options) {
	if o.Tune == nil {
		return nil
	}
	return o.Tune.(func(*server.Options))
}

// Server is one server that can be stopped and started again on the same port and files. It is not safe for
// concurrent use, except URL.
type Server struct {
	opts   Options
	dir    string
	ownDir bool
	port   int
	srv    atomic.Value // see Raw; the goroutines that reconnect through pipes read it too
	log    testkit.Log

	virtual bool
}

// Start runs a server on a free port of the loopback.
func Start(o Options) (*Server, error) { return startOn(server.RANDOM_PORT, o) }

func startOn(port int, o Options) (*Server, error) {
	if o.StartTimeout == 0 {
		o.StartTimeout = processTimeout
	}
	s := &Server{opts: o, dir: o.StoreDir, port: port, virtual: inBubble.Load()}
	if s.dir == "" {
		dir, err := os.MkdirTemp("", "natstest-*")
		if err != nil {
			return nil, fmt.Errorf("natstest: store folder: %w", err)
		}
		s.dir, s.ownDir = dir, true
	}
	if err := s.run(); err != nil {
		return nil, errors.Join(err, s.removeDir())
	}
	return s, nil
}

// New runs a server for one test or benchmark and stops it at its end. A test that fails prints the server's log.
func New(tb testing.TB, options ...Options) *Server {
	tb.Helper()
	var o Options
	if len(options) > 0 {
		o = options[0]
	}
	if o.StoreDir == "" {
		o.StoreDir = tb.TempDir()
	}
	s, err := startOn(freePort(tb), o)
	if err != nil {
		tb.Fatal(err)
	}
	s.LogOnFailure(tb)
	tb.Cleanup(func() {
		if err := s.Shutdown(); err != nil {
			tb.Error(err)
		}
	})
	return s
}

// LogOnFailure prints the server's log if the test fails. New and NewCluster do that themselves.
func (s *Server) LogOnFailure(tb testing.TB) {
	tb.Helper()
	s.log.PrintOnFailure(tb, "nats-server")
}

func (s *Server) run() error {
	o := &server.Options{
		ServerName:      "natstest",
		Host:            "127.0.0.1",
		Port:            s.port,
		DontListen:      s.virtual,
		NoLog:           true,
		NoSigs:          true,
		JetStream:       true,
		JetStreamDomain: s.opts.Domain,
		StoreDir:        s.dir,
		MaxPayload:      s.opts.MaxPayload,
		Authorization:   s.opts.Token,
		Username:        s.opts.User,
		Password:        s.opts.Password,
		AuthTimeout:     processTimeout.Seconds(),
		TLSTimeout:      processTimeout.Seconds(),
	}
	if tune := tuneOf(s.opts); tune != nil {
		tune(o)
	}
	srv, err := server.NewServer(o)
	if err != nil {
		return fmt.Errorf("natstest: %w", err)
	}
	fatal := LogTo(srv, &s.log)
	srv.Start()
	for began := time.Now(); !srv.ReadyForConnections(100 * time.Millisecond); {
		if waited := time.Since(began); fatal() || waited > s.opts.StartTimeout {
			srv.Shutdown()
			srv.WaitForShutdown()
			return fmt.Errorf("natstest: server on port %d not ready after %v:\n%s", s.port, waited, &s.log)
		}
	}
	if s.virtual {
		s.srv.Store(srv)
		return nil
	}
	addr, ok := srv.Addr().(*net.TCPAddr)
	if !ok {
		srv.Shutdown()
		return fmt.Errorf("natstest: server listens on %v, not on TCP", srv.Addr())
	}
	s.port = addr.Port
	s.srv.Store(srv)
	return nil
}

// Addr returns the host and port, which are stable across restarts.
func (s *Server) Addr() string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(s.port)) }

// URL returns the client URL, without credentials.
func (s *Server) URL() string { return "nats://" + s.Addr() }

// Stop shuts the server down and keeps its port and files, so that Restart finds them. Stopping a stopped server does
// nothing.
func (s *Server) Stop() {
	srv := Raw(s)
	if srv == nil {
		return
	}
	s.srv.Store((*server.Server)(nil))
	srv.Shutdown()
	srv.WaitForShutdown()
}

// Restart stops the server if it runs, and starts it on the same port and files.
func (s *Server) Restart() error {
	s.Stop()
	return s.run()
}

// DropClients closes all client connections as a network failure would, losing data in flight. The server keeps
// running.
func (s *Server) DropClients() error {
	srv := Raw(s)
	if srv == nil {
		return errors.New("natstest: server is stopped")
	}
	conns, err := srv.Connz(&server.ConnzOptions{Limit: 10_000})
	if err != nil {
		return fmt.Errorf("natstest: list clients: %w", err)
	}
	for _, c := range conns.Conns {
		err := srv.DisconnectClientByID(c.Cid)
		hasLeft := srv.GetClient(c.Cid) == nil
		if err != nil && !hasLeft {
			return fmt.Errorf("natstest: drop client %d: %w", c.Cid, err)
		}
	}
	return nil
}

// Raw returns the underlying server, or nil while it is stopped.
func Raw(s *Server) *server.Server {
	srv, _ := s.srv.Load().(*server.Server)
	return srv
}

// Connect dials the server with its own credentials.
func (s *Server) Connect(options ...nats.Option) (*nats.Conn, error) {
	switch {
	case s.opts.Token != "":
		options = append(options, nats.Token(s.opts.Token))
	case s.opts.User != "":
		options = append(options, nats.UserInfo(s.opts.User, s.opts.Password))
	}
	return Connect(s.URL(), append(options, s.Route())...)
}

// Connect is nats.Connect with a timeout of a minute. A busy machine can exceed the default of 2 s.
// Without an error handler among the options it prints nothing, unlike nats.go.
func Connect(url string, options ...nats.Option) (*nats.Conn, error) {
	quiet := nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})
	return nats.Connect(url, append([]nats.Option{nats.Timeout(processTimeout), quiet}, options...)...)
}

// Shutdown stops the server and removes its directory if Start created it.
func (s *Server) Shutdown() error {
	s.Stop()
	return s.removeDir()
}

func (s *Server) removeDir() error {
	if !s.ownDir {
		return nil
	}
	return os.RemoveAll(s.dir)
}

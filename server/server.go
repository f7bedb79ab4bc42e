package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/http"
	"sync"
	"time"

	"connectrpc.com/connect"
	"connectrpc.com/grpchealth"
	"connectrpc.com/grpcreflect"
	"github.com/nats-io/nats.go"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
	"github.com/typedfold/fold/gen/go/nova/v1/novav1connect"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/node"
)

// Options shape a Server. Zero values are the defaults.
type Options struct {
	// Auth is the bearer tokens that it knows; nil lets anybody do anything, and then it listens on the loopback only.
	Auth *Auth
	// TLS is its certificate; nil is HTTP without TLS.
	TLS *tls.Config
	// MaxBody bounds a request's body in bytes; default 8 MiB. MaxHeader bounds its header; default 64 KiB.
	MaxBody, MaxHeader int
	// SessionBytes bounds what one session, and Bytes what all requests together, have in flight; default 8 and 256 MiB.
	SessionBytes, Bytes int64
	// Sessions bounds the append sessions that are open; default 10,000.
	Sessions int64
	// Reads bounds the reads that are open; default 10,000.
	Reads int64
	// UnaryTimeout bounds a call that is no session and no read, and how long the log may give nothing to a read that does not
	// follow; default 30 s.
	UnaryTimeout time.Duration
	// Logger gets a line for each call; default slog.Default().
	Logger *slog.Logger
	// Events tell what the server does.
	Events Events
	// Now is the clock of the records of streams that it leads, and of their retention; default time.Now.
	Now func() time.Time
	// Hosts are the names, besides localhost and IP addresses, that a request to the loopback may have in its Host header when
	// there is neither Auth nor TLS. Other names are refused, because a web page can point its own name at the loopback.
	Hosts []string
}

// Validate reports the first option that makes no sense.
func (o Options) Validate() error {
	switch {
	case o.MaxBody < 0 || o.MaxHeader < 0 || o.SessionBytes < 0 || o.Bytes < 0 || o.Sessions < 0 || o.Reads < 0:
		return errors.New("server: a negative limit")
	case o.UnaryTimeout < 0:
		return errors.New("server: a negative timeout")
	}
	return nil
}

func (o Options) withDefaults() Options {
	o.MaxBody = cmp.Or(o.MaxBody, 8<<20)
	o.MaxHeader = cmp.Or(o.MaxHeader, 64<<10)
	o.SessionBytes = cmp.Or(o.SessionBytes, 8<<20)
	o.Bytes = cmp.Or(o.Bytes, 256<<20)
	o.Sessions = cmp.Or(o.Sessions, 10_000)
	o.Reads = cmp.Or(o.Reads, 10_000)
	o.UnaryTimeout = cmp.Or(o.UnaryTimeout, 30*time.Second)
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	return o
}

// maxStreams returns the limit of calls on one HTTP/2 connection. A gRPC channel silently queues calls beyond it, so it is
// above Reads and Sessions, which are refused with an error, and leaves room for unary calls.
func (o Options) maxStreams() int {
	const most, unary = math.MaxInt32 / 4, 1000
	return int(min(o.Reads, most) + min(o.Sessions, most) + unary)
}

// Server is one node of the stream plane. It is safe for concurrent use.
type Server struct {
	node     *node.Node
	o        Options
	own      *nats.Conn // closed with the server; nil when it is not its own
	bytes    *room
	sessions *room
	reads    *room

	mu       sync.Mutex
	http     []*http.Server
	closing  chan struct{} // closed when the server ends
	once     sync.Once
	closeErr error
}

func newServer(n *node.Node, o Options) *Server {
	o = o.withDefaults()
	return &Server{
		node: n, o: o, bytes: newRoom(o.Bytes), sessions: newRoom(o.Sessions), reads: newRoom(o.Reads), closing: make(chan struct{}),
	}
}

// Handler serves everything: gRPC, Connect and JSON, health and reflection.
func (s *Server) Handler() http.Handler {
	mux := http.NewServeMux()
	_, service := novav1connect.NewDataPlaneServiceHandler(rpc{s},
		connect.WithInterceptors(guard{s}), connect.WithReadMaxBytes(s.o.MaxBody), connect.WithCompressMinBytes(compressFrom),
		connect.WithCodec(codecProto), connect.WithCodec(codecJSON), connect.WithCodec(codecJSONCharset))
	methods := novav1.File_nova_v1_dataplane_proto.Services().ByName("DataPlaneService").Methods()
	for i := range methods.Len() {
		procedure := "/" + novav1connect.DataPlaneServiceName + "/" + string(methods.Get(i).Name())
		mux.Handle(procedure, s.authenticated(procedure, together(service)))
	}
	mux.Handle("/"+novav1connect.DataPlaneServiceName+"/", http.NotFoundHandler()) // which clients read as unimplemented
	small := connect.WithReadMaxBytes(maxPublicMessage)
	names := []string{novav1connect.DataPlaneServiceName}
	mux.Handle(grpchealth.NewHandler(health{s, grpchealth.NewStaticChecker(names...)}, small))
	reflector := grpcreflect.NewStaticReflector(names...)
	mux.Handle(grpcreflect.NewHandlerV1(reflector, small))
	mux.Handle(grpcreflect.NewHandlerV1Alpha(reflector, small))
	s.routes(mux)
	mux.Handle(anyPath, unknown(mux))
	return identified(s.deadlines(s.trustedHost(sameOrigin(mux))))
}

// ErrNeedsAuth is a server without Auth that was to listen beyond the loopback.
var ErrNeedsAuth = errors.New("server: without auth it listens on the loopback only")

// Serve answers on a listener until Shutdown, which makes it return http.ErrServerClosed.
func (s *Server) Serve(l net.Listener) error {
	if addr, ok := l.Addr().(*net.TCPAddr); s.o.Auth == nil && ok && !addr.IP.IsLoopback() {
		return fmt.Errorf("%w: %s; give it a table of tokens, or listen on 127.0.0.1", ErrNeedsAuth, addr)
	}
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)
	h := &http.Server{
		Handler: s.Handler(), TLSConfig: s.o.TLS, Protocols: protocols, MaxHeaderBytes: s.o.MaxHeader,
		ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute,
		DisableGeneralOptionsHandler: true, // it reads a body without a deadline
		HTTP2:                        &http.HTTP2Config{MaxConcurrentStreams: s.o.maxStreams()},
		ErrorLog:                     slog.NewLogLogger(s.o.Logger.Handler(), slog.LevelDebug),
	}
	s.mu.Lock()
	select {
	case <-s.closing:
		s.mu.Unlock()
		return http.ErrServerClosed
	default:
	}
	s.http = append(s.http, h)
	s.mu.Unlock()
	if s.o.TLS != nil {
		return h.ServeTLS(l, "", "")
	}
	return h.Serve(l)
}

// Shutdown refuses new calls, has sessions and reads end, hands the streams that it leads to other nodes, and closes the
// connection that it owns. Within ctx, what was submitted is answered. A second call returns what the first did.
func (s *Server) Shutdown(ctx context.Context) error {
	s.once.Do(func() {
		close(s.closing)
		s.mu.Lock()
		servers := s.http
		s.mu.Unlock()
		var errs []error
		for _, h := range servers {
			if err := h.Shutdown(ctx); err != nil {
				errs = append(errs, err, h.Close())
			}
		}
		errs = append(errs, s.node.Close(ctx))
		if s.own != nil {
			s.own.Close()
		}
		s.closeErr = errors.Join(errs...)
	})
	return s.closeErr
}

// ends reports whether the server ends.
func (s *Server) ends() bool {
	select {
	case <-s.closing:
		return true
	default:
		return false
	}
}

// ending is a context that ends with the server too, for as long as one of its reads is open. It is for reads: a write that is
// cut short would have an outcome that nobody knows.
func (s *Server) ending(ctx context.Context) (context.Context, context.CancelFunc, error) {
	if !s.reads.TryAcquire(1) {
		return nil, nil, busy(s.o.Reads, "open reads")
	}
	ctx, cancel := context.WithCancelCause(ctx)
	stop := make(chan struct{})
	go func() {
		select {
		case <-s.closing:
			cancel(errEnding)
		case <-stop:
		}
	}()
	return ctx, sync.OnceFunc(func() {
		close(stop)
		cancel(nil)
		s.reads.Release(1)
	}), nil
}

// stream is the stream of an address, for a caller that may do this with it.
func (s *Server) stream(ctx context.Context, v Verb, addr string) (*node.Stream, error) {
	a, err := s.allowed(ctx, v, addr)
	if err != nil {
		return nil, err
	}
	return s.node.Stream(ctx, a)
}

func (s *Server) allowed(ctx context.Context, v Verb, addr string) (nova.Addr, error) {
	a, err := nova.ParseAddr(addr)
	if err != nil {
		return a, err
	}
	return a, s.may(ctx, v, a.Namespace)
}

func (s *Server) may(ctx context.Context, v Verb, namespace string) error {
	if s.o.Auth == nil || callerOf(ctx).may(v, namespace) {
		return nil
	}
	return errForbidden
}

// append is one attempt. It counts in the server's bytes while it lasts.
func (s *Server) append(ctx context.Context, st *node.Stream, a node.Append) (node.Result, error) {
	n := min(int64(nova.BatchBytes(a.Records)), s.o.Bytes)
	if !s.bytes.TryAcquire(n) {
		return node.Result{}, busy(s.o.Bytes, "bytes in flight")
	}
	defer s.bytes.Release(n)
	return st.Append(ctx, a)
}

// list are the streams of a namespace that the caller may read.
func (s *Server) list(ctx context.Context, namespace string) ([]node.Description, error) {
	if namespace != "" {
		if err := nova.CheckName("namespace", namespace); err != nil {
			return nil, err
		}
		if err := s.may(ctx, VerbRead, namespace); err != nil {
			return nil, err
		}
	}
	all, err := s.node.List(ctx, namespace)
	if err != nil {
		return nil, err
	}
	kept := all[:0]
	for _, d := range all {
		if s.may(ctx, VerbRead, d.Addr.Namespace) == nil {
			kept = append(kept, d)
		}
	}
	return kept, nil
}

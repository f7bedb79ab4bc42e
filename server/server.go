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
	"sync/atomic"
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

// Options configures a Server. Zero values select the defaults.
type Options struct {
	// Auth is the set of accepted bearer tokens. If nil, every request is allowed and Serve is limited to the loopback.
	Auth *Auth
	// TLS holds the server's certificate. If nil, the server uses plain HTTP.
	TLS *tls.Config
	// MaxBody bounds a request's body in bytes; default 8 MiB. MaxHeader bounds its header; default 64 KiB.
	MaxBody, MaxHeader int
	// SessionBytes limits the bytes in flight per session; default 8 MiB. Bytes limits them for all requests; default 256
	// MiB.
	SessionBytes, Bytes int64
	// Sessions limits the open append sessions; default 10,000.
	Sessions int64
	// Reads limits the open reads; default 10,000.
	Reads int64
	// UnaryTimeout limits each call other than sessions and reads. It also limits how long a read that does not follow waits
	// for data from NATS. The default is 30 s.
	UnaryTimeout time.Duration
	// Logger gets a line for each call; default slog.Default().
	Logger *slog.Logger
	// Events holds optional callbacks for monitoring.
	Events Events
	// Now is the clock for record timestamps and retention; default time.Now.
	Now func() time.Time
	// Hosts are the names, besides localhost and IP addresses, that a request to the loopback may have in its Host header when
	// there is neither Auth nor TLS. Other names are refused, because a web page can point its own name at the loopback.
	Hosts []string
}

// Validate returns an error if an option is invalid.
func (o Options) Validate() error {
	switch {
	case o.MaxBody < 0 || o.MaxHeader < 0 || o.SessionBytes < 0 || o.Bytes < 0 || o.Sessions < 0 || o.Reads < 0:
		return errors.New("server: limits must not be negative")
	case o.UnaryTimeout < 0:
		return errors.New("server: UnaryTimeout must not be negative")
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

// Server is one node that serves streams. It is safe for concurrent use.
type Server struct {
	node     *node.Node
	o        Options
	nc       *nats.Conn // closed by Shutdown; may be nil
	bytes    *limiter
	sessions *limiter
	reads    *limiter
	open     sync.Map     // the set of *openSession
	conns    atomic.Int64 // open connections of Serve

	mu       sync.Mutex
	serving  []serving
	closing  chan struct{} // closed by Shutdown
	once     sync.Once
	closeErr error
}

func newServer(n *node.Node, o Options) *Server {
	o = o.withDefaults()
	return &Server{
		node: n, o: o, bytes: newLimiter(o.Bytes), sessions: newLimiter(o.Sessions), reads: newLimiter(o.Reads), closing: make(chan struct{}),
	}
}

// Handler returns the handler for gRPC, Connect, the HTTP API, the status page, health checks and reflection.
func (s *Server) Handler() http.Handler {
	mux := http.NewServeMux()
	options := connect.WithHandlerOptions(
		connect.WithInterceptors(interceptor{s}), connect.WithReadMaxBytes(s.o.MaxBody), connect.WithCompressMinBytes(minCompressBytes),
		connect.WithCodec(codecProto), connect.WithCodec(codecJSON), connect.WithCodec(codecJSONCharset),
		withFastGzip())
	_, service := novav1connect.NewDataPlaneServiceHandler(rpc{s}, options)
	_, elections := novav1connect.NewElectionServiceHandler(rpc{s}, options)
	mux.Handle(novav1connect.ElectionServiceElectProcedure, s.authenticated(novav1connect.ElectionServiceElectProcedure, elections))
	methods := novav1.File_nova_v1_dataplane_proto.Services().ByName("DataPlaneService").Methods()
	for i := range methods.Len() {
		procedure := "/" + novav1connect.DataPlaneServiceName + "/" + string(methods.Get(i).Name())
		mux.Handle(procedure, s.authenticated(procedure, withStreamWriters(service)))
	}
	mux.Handle("/"+novav1connect.DataPlaneServiceName+"/", http.NotFoundHandler()) // which clients read as unimplemented
	small := connect.WithReadMaxBytes(maxPublicMessage)
	names := []string{novav1connect.DataPlaneServiceName, novav1connect.ElectionServiceName}
	mux.Handle(grpchealth.NewHandler(health{s, grpchealth.NewStaticChecker(names...)}, small))
	reflector := grpcreflect.NewStaticReflector(names...)
	mux.Handle(grpcreflect.NewHandlerV1(reflector, small))
	mux.Handle(grpcreflect.NewHandlerV1Alpha(reflector, small))
	s.routes(mux)
	s.uiRoutes(mux)
	mux.Handle(anyPath, noRoute(mux))
	return withRequestID(s.lastOnConnection(s.deadlines(s.trustedHost(sameOrigin(mux)))))
}

// ErrNeedsAuth is returned by Serve if the server has no Auth and the listener is not on the loopback.
var ErrNeedsAuth = errors.New("server: without auth it listens on the loopback only")

// Serve accepts connections on l. After Shutdown it returns http.ErrServerClosed.
func (s *Server) Serve(l net.Listener) error {
	if addr, ok := l.Addr().(*net.TCPAddr); s.o.Auth == nil && ok && !addr.IP.IsLoopback() {
		return fmt.Errorf("%w: %s; set Options.Auth, or listen on 127.0.0.1", ErrNeedsAuth, addr)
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
		ConnState:                    s.countConn,
	}
	l = &onceListener{Listener: l, close: sync.OnceValue(l.Close)}
	s.mu.Lock()
	select {
	case <-s.closing:
		s.mu.Unlock()
		return http.ErrServerClosed
	default:
	}
	s.serving = append(s.serving, serving{h, l})
	s.mu.Unlock()
	var err error
	if s.o.TLS != nil {
		err = h.ServeTLS(l, "", "")
	} else {
		err = h.Serve(l)
	}
	s.mu.Lock() // Shutdown holds it from closing the listener until shuttingDown is true
	defer s.mu.Unlock()
	if s.shuttingDown() {
		return http.ErrServerClosed
	}
	return err
}

// Shutdown rejects new calls, ends sessions and reads, releases the streams that this node leads, and closes the NATS
// connection. It waits for the outcome of running writes until ctx is done. Clients then have 2 s to take their
// responses before their connections are closed. Later calls return the result of the first.
func (s *Server) Shutdown(ctx context.Context) error {
	s.once.Do(func() {
		var errs []error
		s.mu.Lock()
		all := s.serving
		for _, v := range all {
			_ = v.listener.Close() // first, so that a client that is turned away does not connect again
		}
		close(s.closing)
		s.mu.Unlock()
		idleUntil := time.Now().Add(idleGrace)
		errs = append(errs, s.node.Close(ctx))
		s.awaitConns(ctx, idleUntil)
		errs = append(errs, closeConns(ctx, all))
		if s.nc != nil {
			s.nc.Close()
		}
		s.closeErr = errors.Join(errs...)
	})
	return s.closeErr
}

// shuttingDown reports whether Shutdown was called.
func (s *Server) shuttingDown() bool {
	select {
	case <-s.closing:
		return true
	default:
		return false
	}
}

// startRead reserves one of Options.Reads and returns a context that ends at Shutdown, or when the caller's grant is
// revoked. Writes must not use it, because a canceled write has an unknown outcome.
func (s *Server) startRead(ctx context.Context) (context.Context, context.CancelFunc, error) {
	if !s.reads.TryAcquire(1) {
		return nil, nil, busy(s.o.Reads, "open reads")
	}
	ctx, cancel := context.WithCancelCause(ctx)
	stop := make(chan struct{})
	go func() {
		select {
		case <-s.closing:
			cancel(errShutdown)
		case <-callerOf(ctx).revoked():
			cancel(errRevoked)
		case <-stop:
		}
	}()
	return ctx, sync.OnceFunc(func() {
		close(stop)
		cancel(nil)
		s.reads.Release(1)
	}), nil
}

// endedByServer reports whether the server has canceled a context of startRead.
func endedByServer(ctx context.Context) bool {
	return errors.Is(context.Cause(ctx), errShutdown) || errors.Is(context.Cause(ctx), errRevoked)
}

// stream checks the caller's permission and returns the stream at addr.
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
	// A session names its stream in its first message, which may come long after the call began.
	return a, cmp.Or(callerOf(ctx).checkRevoked(), s.authorize(ctx, v, a.Namespace))
}

func (s *Server) authorize(ctx context.Context, v Verb, namespace string) error {
	if s.o.Auth == nil || callerOf(ctx).may(v, namespace) {
		return nil
	}
	return errForbidden
}

// append makes one attempt, during which the batch counts toward Options.Bytes.
func (s *Server) append(ctx context.Context, st *node.Stream, a node.Append) (node.Result, error) {
	n := min(int64(nova.BatchBytes(a.Records)), s.o.Bytes)
	if !s.bytes.TryAcquire(n) {
		return node.Result{}, busy(s.o.Bytes, "bytes in flight")
	}
	defer s.bytes.Release(n)
	return st.Append(ctx, a)
}

// list returns the streams of a namespace that the caller may read.
func (s *Server) list(ctx context.Context, namespace string) ([]node.Description, error) {
	if namespace != "" {
		if err := nova.CheckName("namespace", namespace); err != nil {
			return nil, err
		}
		if err := s.authorize(ctx, VerbRead, namespace); err != nil {
			return nil, err
		}
	}
	all, err := s.node.List(ctx, namespace)
	if err != nil {
		return nil, err
	}
	kept := all[:0]
	for _, d := range all {
		if s.authorize(ctx, VerbRead, d.Addr.Namespace) == nil {
			kept = append(kept, d)
		}
	}
	return kept, nil
}

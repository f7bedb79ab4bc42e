package virtual

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

// bound is the virtual time that any wait may take.
const bound = 10 * time.Minute

// bubble runs a story in virtual time. The NATS client pools timers for the whole process, and using one from an earlier bubble
// crashes the process, so the pool is cleared, also after a failure.
func bubble(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	defer func() {
		runtime.GC()
		runtime.GC()
	}()
	synctest.Test(t, f)
}

// host is a nats-server that is only reached through pipes, and can be restarted on its files.
type host struct {
	dir string
	log *testkit.Log
	// users may be nil. A client without credentials is the first of them.
	users []*server.User

	mu  sync.Mutex
	srv *server.Server
}

func (h *host) start(t *testing.T) {
	t.Helper()
	options := &server.Options{
		ServerName: "virtual", DontListen: true, NoSigs: true, NoLog: true, JetStream: true, StoreDir: h.dir,
	}
	if len(h.users) > 0 {
		options.Users, options.NoAuthUser = h.users, h.users[0].Username
	}
	srv, err := server.NewServer(options)
	testkit.Must(t, err)
	if h.log == nil {
		h.log = testkit.NewLog(t, "nats-server")
	}
	natstest.LogTo(srv, h.log)
	srv.Start()
	if !srv.ReadyForConnections(bound) {
		t.Fatal("the server does not come up")
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.srv = srv
}

func (h *host) stop() {
	h.mu.Lock()
	srv := h.srv
	h.srv = nil
	h.mu.Unlock()
	if srv != nil {
		srv.Shutdown()
		srv.WaitForShutdown()
	}
}

// logErrors returns an option that adds a client's errors to the server's log.
func (h *host) logErrors() nats.Option {
	log := h.log
	return nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { fmt.Fprintln(log, "a client:", err) })
}

var errNoServer = errors.New("no server there")

// line is one client's link to the server. While it is frail, each connection breaks after some bytes, possibly within a message.
type line struct {
	host  *host
	frail atomic.Bool
	cuts  atomic.Int64

	mu     sync.Mutex
	random *rand.Rand
	down   bool
	last   *wire
}

// cut breaks the connection, and blocks new ones until it is restored.
func (l *line) cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.down = true
	if l.last != nil {
		_ = l.last.Close()
	}
}

func (l *line) restore() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.down = false
}

func (l *line) Dial(string, string) (net.Conn, error) {
	l.host.mu.Lock()
	srv := l.host.srv
	l.host.mu.Unlock()
	if srv == nil {
		return nil, errNoServer
	}
	c, err := srv.InProcessConn()
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.down {
		return nil, errors.Join(errNoServer, c.Close())
	}
	w := &wire{Conn: c, line: l}
	l.last = w
	w.left.Store(2_000 + l.random.Int64N(100_000)) // the handshake and some more
	return w, nil
}

// wire is a connection.
type wire struct {
	net.Conn
	line *line
	left atomic.Int64
}

func (w *wire) Read(b []byte) (int, error) {
	n, err := w.Conn.Read(b)
	return w.spend(n, err)
}

func (w *wire) Write(b []byte) (int, error) {
	if most := int(max(w.left.Load(), 0)); w.line.frail.Load() && len(b) > most {
		_, _ = w.Conn.Write(b[:most])
		return w.spend(len(b), nil)
	}
	n, err := w.Conn.Write(b)
	return w.spend(n, err)
}

func (w *wire) spend(n int, err error) (int, error) {
	if err != nil || !w.line.frail.Load() {
		return n, err
	}
	if left := w.left.Add(-int64(n)); left < 0 {
		if left+int64(n) >= 0 {
			w.line.cuts.Add(1)
		}
		_ = w.Conn.Close()
		return 0, net.ErrClosed
	}
	return n, nil
}

// client is a connection over a line, and its bucket.
type client struct {
	line   *line
	conn   *natskv.Conn
	bucket *natskv.Bucket
}

func dial(t *testing.T, h *host, seed uint64, cfg natskv.BucketConfig) *client {
	t.Helper()
	c := &client{line: &line{host: h, random: rand.New(rand.NewPCG(seed, 1))}}
	var err error
	options := natskv.ConnectOptions{URL: "nats://127.0.0.1:4222", Extra: []nats.Option{nats.SetCustomDialer(c.line), h.logErrors()}}
	c.conn, err = natskv.Connect(testkit.Within(t, bound), options)
	testkit.Must(t, err)
	js, err := c.conn.JetStream()
	testkit.Must(t, err)
	c.bucket, err = natskv.Open(testkit.Within(t, bound), js, "test", cfg)
	testkit.Must(t, err)
	return c
}

func (c *client) close(t *testing.T) {
	t.Helper()
	c.line.frail.Store(false)
	testkit.Must(t, c.conn.Shutdown(testkit.Within(t, bound)))
}

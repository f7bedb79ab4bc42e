package fleet

import (
	"bytes"
	"cmp"
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// world is a server with the bucket "test", and a writer that has no fold.
type world struct {
	t      testing.TB
	ctx    context.Context
	srv    *natstest.Server
	url    string
	js     jetstream.JetStream
	bucket *natskv.Bucket
	*Fleet
}

func newWorld(t testing.TB, cfg natskv.BucketConfig, options ...natstest.Options) *world {
	return worldOn(t, natstest.New(t, options...), cfg)
}

func worldOn(t testing.TB, srv *natstest.Server, cfg natskv.BucketConfig) *world {
	w := &world{t: t, ctx: testkit.Within(t, 3*time.Minute), srv: srv}
	w.url = w.srv.URL()
	w.js = w.connect()
	w.create(cfg)
	return w
}

// tick gives what follows a later time than what came before. Logs and writes are told apart by their times.
func (w *world) tick() {
	if w.srv.IsVirtual() {
		_ = backoff.Sleep(w.ctx, time.Millisecond) // Real time: none passes, since the clock is virtual.
	}
}

func (w *world) create(cfg natskv.BucketConfig) {
	w.tick()
	var err error
	w.bucket, err = natskv.Open(w.ctx, w.js, "test", cfg)
	testkit.Must(w.t, err)
	w.Fleet, err = Open(w.ctx, w.js, "test")
	testkit.Must(w.t, err)
}

func (w *world) connect(options ...nats.Option) jetstream.JetStream {
	nc, err := natstest.Connect(w.url, append(options, w.srv.Route(), nats.MaxReconnects(-1), nats.ReconnectWait(20*time.Millisecond), nats.RetryOnFailedConnect(true))...)
	testkit.Must(w.t, err)
	w.t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	testkit.Must(w.t, err)
	return js
}

func (w *world) put(domain, node string) runtime.Revision {
	w.t.Helper()
	w.tick()
	rev, err := ft.NewRouteWriter(w.bucket).Put(w.ctx, &foldtestv1.Route{Tenant: "t", Domain: domain, NodeId: node})
	testkit.Must(w.t, err)
	return rev
}

// putUpTo writes a route until the bucket has reached a revision.
func (w *world) putUpTo(revision uint64, domain, node string) {
	w.t.Helper()
	testkit.Eventually(w.t, "the bucket has the revision", func() bool { return w.put(domain, node).Seq() >= revision })
}

func (w *world) putRaw(key, value string) runtime.Revision {
	w.t.Helper()
	w.tick()
	rev, err := w.bucket.Put(w.ctx, key, []byte(value), kv.PutOptions{})
	testkit.Must(w.t, err)
	return rev
}

// testNode is a joined fold with a connection of its own.
type testNode struct {
	*runtime.Fold
	nc    *nats.Conn
	store store.Store
	log   lockedBuffer
	gate  gate
}

// gate holds up a node's commits while it is locked. It opens when the test ends, so that the node can close after a failure.
// It is no mutex, since virtual time stands still while a goroutine waits for one.
type gate struct {
	locked chan struct{}
	ended  <-chan struct{}
}

func (w *world) newGate() gate {
	ctx, cancel := context.WithCancel(w.ctx)
	context.AfterFunc(w.t.Context(), cancel)
	return gate{make(chan struct{}, 1), ctx.Done()}
}

func (g gate) Lock() {
	select {
	case g.locked <- struct{}{}:
	case <-g.ended:
	}
}

func (g gate) Unlock() {
	select {
	case <-g.locked:
	case <-g.ended:
	}
}

type nodeConfig struct {
	runtime.Options
	labels map[string]string
	bucket string
	store  store.Store
	alone  bool // it does not join
	routes []runtime.TableOption

	js          jetstream.JetStream // default: a new connection
	forgetAfter time.Duration
	overlaps    bool
}

type gatedStore struct {
	store.Store
	gate gate
}

func (s gatedStore) Apply(ctx context.Context, b *store.Batch, c kv.Cursor) error {
	s.gate.Lock()
	defer s.gate.Unlock()
	return s.Store.Apply(ctx, b, c)
}

// start starts a node without waiting for it.
func (w *world) start(name string, c nodeConfig) *testNode {
	w.t.Helper()
	js := c.js
	if js == nil {
		js = w.connect()
	}
	n := &testNode{nc: js.Conn(), store: c.store, gate: w.newGate()}
	bucket, err := natskv.LazyBind(js, cmp.Or(c.bucket, "test"), natskv.BucketConfig{})
	testkit.Must(w.t, err)
	if n.store == nil {
		n.store, err = logstore.Open(filepath.Join(w.t.TempDir(), "fold"), logstore.Options{})
		testkit.Must(w.t, err)
	}
	c.Bucket, c.Logger = "test", slog.New(slog.NewTextHandler(&n.log, nil))
	b := runtime.NewBuilder(bucket, gatedStore{n.store, n.gate}, c.Options)
	_, err1 := ft.RegisterRoute(b, c.routes...)
	_, err2 := ft.RegisterSession(b)
	_, err3 := ft.RegisterHalted(b)
	testkit.Must(w.t, cmp.Or(err1, err2, err3))
	n.Fold, err = b.Start(w.ctx)
	testkit.Must(w.t, err)
	w.t.Cleanup(func() { testkit.Must(w.t, n.Close()) })
	if !c.alone {
		testkit.Must(w.t, Join(w.ctx, js, bucket.Name(), n.Fold, Member{Name: name, Labels: c.labels, ForgetAfter: c.forgetAfter, Overlaps: c.overlaps, Logger: c.Logger}))
	}
	return n
}

func (w *world) node(name string, c nodeConfig) *testNode {
	w.t.Helper()
	n := w.start(name, c)
	testkit.Must(w.t, n.WaitHydrated(w.ctx))
	testkit.Eventually(w.t, name+" is in the roster", func() bool { return c.alone || !n.Status().Fleet.Heartbeat.IsZero() })
	return n
}

// kill ends a node without letting it leave.
func (n *testNode) kill(t testing.TB) {
	n.nc.Close()
	testkit.Must(t, n.Close())
}

type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

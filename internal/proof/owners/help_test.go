package owners

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/fold/sessions"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/testkit"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store/logstore"
)

const ttl = 10 * time.Second

// wantRefusal fails the test unless err names the setting.
func wantRefusal(t *testing.T, err error, setting string) {
	t.Helper()
	if no, ok := errors.AsType[*kv.UnsupportedError](err); !ok || no.Setting != setting {
		t.Fatalf("got %v, want an error that names %s", err, setting)
	}
}

type fullBucket interface {
	kv.Bucket
	kv.Batcher
	kv.Coordinator
}

var errDown = errors.New("the link is down")

// faults are those of one node's link.
type faults struct {
	down     atomic.Bool
	requests atomic.Int64
	// before, if set, runs before each request and may block. The request is sent even if its context has ended meanwhile.
	before atomic.Pointer[func(op, key string)]
}

func (f *faults) enter(ctx context.Context, op, key string) (context.Context, error) {
	f.requests.Add(1)
	if f.down.Load() {
		return nil, errDown
	}
	if before := f.before.Load(); before != nil && ctx.Err() == nil {
		(*before)(op, key)
		if ctx.Err() != nil {
			return context.WithoutCancel(ctx), nil
		}
	}
	return ctx, nil
}

// hold blocks the requests that match until release is called.
func (f *faults) hold(matches func(op, key string) bool) (release func()) {
	released := make(chan struct{})
	f.before.Store(new(func(op, key string) {
		if matches(op, key) {
			<-released
		}
	}))
	return sync.OnceFunc(func() { close(released) })
}

// link is a bucket behind faults. Open watches keep delivering.
type link struct {
	fullBucket
	*faults
}

func through[T any](ctx context.Context, f *faults, op, key string, send func(context.Context) (T, error)) (v T, err error) {
	if ctx, err = f.enter(ctx, op, key); err != nil {
		return v, err
	}
	return send(ctx)
}

func (l link) Info(ctx context.Context) (kv.LogInfo, error) {
	return through(ctx, l.faults, "info", "", l.fullBucket.Info)
}

func (l link) FenceRecord(ctx context.Context) (kv.FenceRecord, error) {
	return through(ctx, l.faults, "read fence", "", l.fullBucket.FenceRecord)
}

func (l link) Entry(ctx context.Context, key string) (kv.Entry, error) {
	return through(ctx, l.faults, "entry", key, func(ctx context.Context) (kv.Entry, error) { return l.fullBucket.Entry(ctx, key) })
}

func (l link) ConfirmEntry(ctx context.Context, key string, read kv.Entry, during bucket.Span) (kv.Entry, error) {
	return bucket.ConfirmEntry(ctx, l.fullBucket, key, read, during)
}

func (l link) Put(ctx context.Context, key string, value []byte, o kv.PutOptions) (kv.Version, error) {
	return through(ctx, l.faults, "put", key, func(ctx context.Context) (kv.Version, error) { return l.fullBucket.Put(ctx, key, value, o) })
}

func (l link) Update(ctx context.Context, key string, value []byte, at kv.Version, o kv.PutOptions) (kv.Version, error) {
	return through(ctx, l.faults, "update", key, func(ctx context.Context) (kv.Version, error) { return l.fullBucket.Update(ctx, key, value, at, o) })
}

func (l link) Delete(ctx context.Context, key string, o kv.DeleteOptions) (kv.Version, error) {
	return through(ctx, l.faults, "delete", key, func(ctx context.Context) (kv.Version, error) { return l.fullBucket.Delete(ctx, key, o) })
}

func (l link) ReplaceFence(ctx context.Context, token string, after uint64) (kv.Version, error) {
	return through(ctx, l.faults, "claim", "", func(ctx context.Context) (kv.Version, error) { return l.fullBucket.ReplaceFence(ctx, token, after) })
}

func (l link) CheckFence(ctx context.Context) error { return bucket.CheckFirstFence(ctx, l.fullBucket) }

func (l link) SettleFence(ctx context.Context) (kv.Version, error) {
	last, err := bucket.SettleFirstFence(ctx, l.fullBucket, 0)
	return kv.Revision(last), err
}

func (l link) Heartbeats(ctx context.Context, create bool) (kv.Bucket, error) {
	b, err := through(ctx, l.faults, "open", "", func(ctx context.Context) (kv.Bucket, error) { return l.fullBucket.Heartbeats(ctx, create) })
	if err != nil {
		return nil, err
	}
	if to, ok := b.(sessions.Bounded); ok {
		return boundedLink{link{b.(fullBucket), l.faults}, to}, nil
	}
	return link{b.(fullBucket), l.faults}, nil
}

// node is a fold of the bucket "tunnels" or "control".
type node struct {
	*runtime.Fold
	*faults
	t       *testing.T
	bucket  link
	tunnels ownedv1fold.TunnelTable
	policy  ownedv1fold.PolicyTable

	storePath string
	log       *testkit.Log
}

func startNode(t *testing.T, b fullBucket, options ...runtime.Options) *node {
	t.Helper()
	n := &node{t: t, faults: new(faults), storePath: filepath.Join(t.TempDir(), "fold")}
	n.bucket = link{b, n.faults}
	o := append(options, runtime.Options{})[0]
	n.log = testkit.NewLog(t, "the node")
	o.KeepRetrying, o.Logger = true, slog.New(slog.NewTextHandler(n.log, nil))
	builder := runtime.NewBuilder(n.bucket, testkit.Value(logstore.Open(n.storePath, logstore.Options{})), o)
	if b.Name() == "control" {
		n.policy = testkit.Value(ownedv1fold.RegisterPolicy(builder))
	} else {
		n.tunnels = testkit.Value(ownedv1fold.RegisterTunnel(builder))
	}
	n.Fold = testkit.Value(builder.Start(t.Context()))
	t.Cleanup(func() { testkit.Must(t, n.Close()) })
	return n
}

func newLog(name string) *kvtest.Log { return kvtest.NewLog(kvtest.Options{Bucket: name}) }

func heartbeatsOf(t *testing.T, l *kvtest.Log) *kvtest.Log {
	return testkit.Value(l.Heartbeats(t.Context(), true)).(*kvtest.Log)
}

// rows returns the number of tunnels that the node reads.
func (n *node) rows() (rows int) {
	for _, err := range n.tunnels.List(context.Background(), ownedv1fold.TunnelAll()) {
		testkit.Must(n.t, err)
		rows++
	}
	return rows
}

// owner is a session that writes its tunnels again when it is lost.
type owner struct {
	*runtime.Session
	ownedv1fold.TunnelWriter
	restored atomic.Int32
}

func tunnel(name string, i int) *ownedv1.Tunnel {
	return &ownedv1.Tunnel{Id: fmt.Sprint(name, i), Node: name}
}

func (n *node) own(name string, rows int, ttl time.Duration) *owner {
	n.t.Helper()
	o := new(owner)
	write := func(ctx context.Context, s *runtime.Session) error {
		w := ownedv1fold.NewTunnelWriter(n.bucket, s)
		for i := range rows {
			if _, err := w.Put(ctx, tunnel(name, i)); err != nil {
				return err
			}
		}
		return nil
	}
	o.Session = testkit.Value(n.OpenSession(n.t.Context(), ttl, func(ctx context.Context, s *runtime.Session) error {
		defer o.restored.Add(1)
		return write(ctx, s)
	}))
	o.TunnelWriter = ownedv1fold.NewTunnelWriter(n.bucket, o.Session)
	testkit.Must(n.t, write(n.t.Context(), o.Session))
	return o
}

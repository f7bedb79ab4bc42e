package rig

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// Connect opens a connection, which the test's end closes.
func Connect(t testing.TB, url string, o natskv.ConnectOptions) jetstream.JetStream {
	t.Helper()
	o.URL = url
	log := testkit.Logger(t, "the connection to "+url)
	o.Extra = append(o.Extra, nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { log.Warn(err.Error()) }))
	conn, err := natskv.Connect(testkit.Context(t), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		// Real time: the server may be gone by now, and the result is not used.
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = conn.Shutdown(ctx)
	})
	js, err := conn.JetStream()
	if err != nil {
		t.Fatal(err)
	}
	return js
}

func OpenBucket(t testing.TB, js jetstream.JetStream, cfg natskv.BucketConfig) *natskv.Bucket {
	t.Helper()
	b, err := natskv.Open(testkit.Context(t), js, "test", cfg)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func WaitApplied(t testing.TB, tb *Tables, rev runtime.Revision) {
	t.Helper()
	if err := tb.Fold.WaitApplied(testkit.Context(t), rev); err != nil {
		t.Fatal(err)
	}
}

// WaitEnded waits until the fold has stopped by itself.
func WaitEnded(t *testing.T, tb *Tables) {
	t.Helper()
	select {
	case <-tb.Fold.Done():
	case <-testkit.Context(t).Done():
		t.Fatalf("the fold is still running: %+v", tb.Fold.Status())
	}
}

// Live is a bucket on a real server, and folds of it in folders that stay the same for one test.
type Live struct {
	Backend
	Server    *natstest.Server
	ServerDir string // the server's
	JS        jetstream.JetStream
	Bucket    *natskv.Bucket
	Config    natskv.BucketConfig
	Dir       string // of the folds
}

// NewLive starts a server in the process, and creates the bucket "test".
func NewLive(t *testing.T, b Backend, cfg natskv.BucketConfig) *Live {
	t.Helper()
	l := &Live{Backend: b, ServerDir: t.TempDir(), Config: cfg, Dir: t.TempDir()}
	l.Server = natstest.New(t, natstest.Options{StoreDir: l.ServerDir})
	l.Reconnect(t)
	return l
}

// Reconnect takes a connection of its own, and opens the bucket on it.
func (l *Live) Reconnect(t *testing.T) {
	t.Helper()
	l.JS = Connect(t, l.Server.URL(), natskv.ConnectOptions{Extra: []nats.Option{l.Server.Route()}})
	l.Bucket = OpenBucket(t, l.JS, l.Config)
}

func (l *Live) Stream(t *testing.T) jetstream.Stream {
	t.Helper()
	s, err := l.JS.Stream(testkit.Context(t), "KV_test")
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func (l *Live) Info(t *testing.T) kv.LogInfo {
	t.Helper()
	info, err := l.Bucket.Info(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	return info
}

// Edit changes the stream's settings, as an operator does.
func (l *Live) Edit(t *testing.T, change func(*jetstream.StreamConfig)) {
	t.Helper()
	cfg := l.Stream(t).CachedInfo().Config
	change(&cfg)
	if _, err := l.JS.UpdateStream(testkit.Context(t), cfg); err != nil {
		t.Fatal(err)
	}
}

// Put writes a route of tenant t.
func (l *Live) Put(t *testing.T, domain, node string) uint64 {
	t.Helper()
	rev, err := ft.NewRouteWriter(l.Bucket).Put(testkit.Context(t), Route("t", domain, node))
	if err != nil {
		t.Fatal(err)
	}
	return rev.Seq()
}

func (l *Live) Del(t *testing.T, domain string) uint64 {
	t.Helper()
	v, err := l.Bucket.Delete(testkit.Context(t), RouteKey("t", domain).String(), kv.DeleteOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return v.Seq()
}

// PutRaw writes any key.
func (l *Live) PutRaw(t *testing.T, key, value string) uint64 {
	t.Helper()
	v, err := l.Bucket.Put(testkit.Context(t), key, []byte(value), kv.PutOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return v.Seq()
}

// PurgeMarkers removes every delete marker, however young, with the client's own call.
func (l *Live) PurgeMarkers(t *testing.T) {
	t.Helper()
	bucket, err := l.JS.KeyValue(testkit.Context(t), "test")
	if err != nil {
		t.Fatal(err)
	}
	if err := bucket.PurgeDeletes(testkit.Context(t), jetstream.DeleteMarkersOlderThan(-1)); err != nil {
		t.Fatal(err)
	}
}

// Until polls the log until a condition holds, since retention runs on the server's own clock.
func (l *Live) Until(t *testing.T, what string, ok func(kv.LogInfo) bool) kv.LogInfo {
	t.Helper()
	var info kv.LogInfo
	if testkit.Poll(testkit.Context(t), func() bool { info = l.Info(t); return ok(info) }) != nil {
		t.Fatalf("%s: the log still is %+v", what, info)
	}
	return info
}

// Node starts the fold in a folder of this name.
func (l *Live) Node(t *testing.T, name string, o StartOptions) *Tables {
	t.Helper()
	return Start(t, l.Bucket, l.Store(t, name), o)
}

func (l *Live) Store(t *testing.T, name string) store.Store {
	t.Helper()
	dir := filepath.Join(l.Dir, name)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	return OpenStore(t, l.Backend, dir)
}

// Visit runs the node until it has caught up, closes it, and returns its rows.
func (l *Live) Visit(t *testing.T, name string, o StartOptions) (runtime.Digest, kv.Cursor) {
	t.Helper()
	tb := l.Node(t, name, o)
	tb.Hydrated(t)
	l.CaughtUp(t, tb)
	d := DigestOf(t, tb)
	tb.Close(t) // which commits the watch's last state, including the eviction flag
	return d, tb.Fold.Cursor()
}

func (l *Live) CaughtUp(t *testing.T, tb *Tables) {
	t.Helper()
	WaitApplied(t, tb, runtime.Seq(l.Info(t).Last))
}

// Source returns a source of the artifacts that nodes exported.
func (l *Live) Source() *artifact.LocalSource {
	return &artifact.LocalSource{Dir: filepath.Join(l.Dir, "artifacts"), Scratch: l.Dir, Artifact: artifact.Options{Kinds: StoreKinds()}}
}

func StoreKinds() []store.Kind { return []store.Kind{pebblestore.Kind(), logstore.Kind()} }

// Export writes an artifact for the source, and returns its folder.
func (l *Live) Export(t *testing.T, tb *Tables, name string) string {
	t.Helper()
	dir := filepath.Join(l.Dir, "artifacts", name)
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := tb.Fold.Export(testkit.Context(t), dir); err != nil {
		t.Fatal(err)
	}
	return dir
}

// WantExport checks that the node's next export opens at the log's end, under the log's own identity.
func (l *Live) WantExport(t *testing.T, tb *Tables) {
	t.Helper()
	m, err := artifact.Verify(testkit.Context(t), l.Export(t, tb, "next"), artifact.Options{Kinds: StoreKinds()})
	if err != nil {
		t.Fatal(err)
	}
	info := l.Info(t)
	if m.Rank() != info.Last || m.Log.CreatedUnixNano != info.Created.UnixNano() {
		t.Errorf("the export is at cursor %v of a log created at %d, while the log ends at %d and was created at %d",
			m.Cursor, m.Log.CreatedUnixNano, info.Last, info.Created.UnixNano())
	}
}

func DigestOf(t *testing.T, tb *Tables) runtime.Digest {
	t.Helper()
	snap, err := tb.Fold.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	d, err := snap.Digest(testkit.Context(t))
	if err := errors.Join(err, snap.Close()); err != nil {
		t.Fatal(err)
	}
	return d
}

// WantTruth checks that a node equals a new fold of the bucket.
func (l *Live) WantTruth(t *testing.T, tb *Tables) {
	t.Helper()
	fresh := l.Node(t, t.Name()+"-fresh", StartOptions{})
	fresh.Hydrated(t)
	l.CaughtUp(t, fresh)
	l.CaughtUp(t, tb)
	if DigestOf(t, tb) != DigestOf(t, fresh) {
		t.Error("the fold is not what the bucket holds")
	}
	fresh.Close(t)
}

func Marshal(t *testing.T, m proto.Message) string {
	t.Helper()
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// Burst publishes n routes of this size without waiting for each, and returns the last revision.
func (l *Live) Burst(t *testing.T, from, n int, node string) uint64 {
	t.Helper()
	var last jetstream.PubAckFuture
	for i := range n {
		r := Route("t", fmt.Sprint("burst", from+i), node)
		f, err := l.JS.PublishAsync("$KV.test."+RouteKey(r.Tenant, r.Domain).String(), []byte(Marshal(t, r)))
		if err != nil {
			t.Fatal(err)
		}
		last = f
	}
	select {
	case ack := <-last.Ok():
		return ack.Sequence
	case err := <-last.Err():
		t.Fatal(err)
	case <-testkit.Context(t).Done():
		t.Fatal("no acknowledgement")
	}
	return 0
}

package healing

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/node/natsstore"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/artifact/objects/dir"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// exporters is a bucket that discards old values, and the nodes that follow it with fold.Artifacts.
type exporters struct {
	*testing.T
	url     string
	js      jetstream.JetStream
	bucket  *natskv.Bucket
	store   objects.Store // that holds the artifacts
	option  fold.Option
	exports atomic.Int64
	log     *testkit.Log // of all nodes
}

const peerRows = 545

func newExporters(t *testing.T, url string, login ...nats.Option) *exporters {
	p := &exporters{T: t, url: url, option: fold.Artifacts(), log: testkit.NewLog(t, "the nodes")}
	var err error
	p.js, err = jetstream.New(p.connect(login...))
	testkit.Must(t, err)
	p.createBucket()
	p.store, err = natsstore.Open(p.js, "test-artifacts", objects.Options{})
	testkit.Must(t, err)
	return p
}

func parallelPeers(t *testing.T) *exporters {
	t.Parallel()
	return newExporters(t, natstest.New(t).URL())
}

func (p *exporters) createBucket() {
	var err error
	p.bucket, err = natskv.Open(testkit.Context(p.T), p.js, "test", natskv.BucketConfig{MaxBytes: 1 << 20, DiscardOld: true})
	testkit.Must(p.T, err)
}

func (p *exporters) connect(login ...nats.Option) *nats.Conn {
	nc, err := fold.Connect(testkit.Context(p.T), p.url, append([]nats.Option{nodetest.LogErrors(p.T)}, login...)...)
	testkit.Must(p.T, err)
	p.Cleanup(nc.Close)
	return nc
}

// Write receives the nodes' logs.
func (p *exporters) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "artifact published") {
		p.exports.Add(1)
	}
	return p.log.Write(line)
}

func (p *exporters) open(nc *nats.Conn, dir string, opts ...fold.Option) (*nodetest.DB, error) {
	opts = append([]fold.Option{p.option, fold.Logger(slog.New(slog.NewTextHandler(p, nil)))}, opts...)
	opts = append(opts, fold.KeepEvictedRows())
	db, err := fold.Open(testkit.Context(p.T), nc, dir, naturalv1fold.Test, opts...)
	if err == nil {
		p.Cleanup(func() { testkit.Must(p.T, db.Close()) })
	}
	return db, err
}

func (p *exporters) node(dir string, opts ...fold.Option) *nodetest.DB {
	p.Helper()
	db, err := p.open(p.connect(), dir, opts...)
	testkit.Must(p.T, err)
	return db
}

func (p *exporters) put(from, to int) {
	ctx, sites := testkit.Context(p.T), naturalv1fold.NewSiteWriter(p.bucket)
	for i := from; i < to; i++ {
		_, err := sites.Put(ctx, nodetest.Site(i))
		testkit.Must(p.T, err)
	}
}

// evict removes all values once the nodes have read them. On this bucket that is the same to them as an eviction.
func (p *exporters) evict(nodes ...*nodetest.DB) {
	info, err := p.bucket.Info(testkit.Context(p.T))
	testkit.Must(p.T, err)
	for _, n := range nodes {
		testkit.Must(p.T, n.WaitApplied(testkit.Context(p.T), kv.Revision(info.Last)))
		// Open returns before the node has checked that nothing was evicted while it listed the bucket.
		testkit.Eventually(p.T, "the node knows that it has missed no row", func() bool {
			return info.First > 1 || !strings.Contains(n.Status().Owed, "listing")
		})
	}
	s, err := p.js.Stream(testkit.Context(p.T), "KV_test")
	testkit.Must(p.T, err)
	testkit.Must(p.T, s.Purge(testkit.Context(p.T)))
}

// newest waits for an artifact that ok accepts. It then ends the exporter's lease, as ten seconds would.
func (p *exporters) newest(ok func(transport.Generation) bool) (g transport.Generation) {
	p.Helper()
	t, err := transport.New(transport.Options{Store: p.store, Key: "test"})
	testkit.Must(p.T, err)
	testkit.Eventually(p.T, "an artifact is published", func() (present bool) {
		g, present, _ = t.Pointer(testkit.Context(p.T))
		return present && ok(g)
	})
	leases, err := p.js.KeyValue(testkit.Context(p.T), "test-artifacts")
	testkit.Must(p.T, err)
	testkit.Must(p.T, leases.Delete(testkit.Context(p.T), "export.test"))
	return g
}

func whole(g transport.Generation) bool { return g.Manifest.Owed.Why&kv.AuditListing == 0 }

// first returns a node with peerRows rows that the bucket has evicted. Its artifact has expired, and lacks the last row.
func (p *exporters) first(dir string) *nodetest.DB {
	p.put(0, peerRows-1)
	db := p.node(dir)
	p.newest(whole)
	testkit.Eventually(p.T, "the round has ended", func() bool { return p.exports.Load() > 0 })
	p.put(peerRows-1, peerRows)
	p.evict(db)
	return db
}

// publish makes a node's store the newest artifact, as if a round had done so at a time.
func (p *exporters) publish(db *nodetest.DB, created time.Time) transport.Generation {
	ctx, folder := testkit.Context(p.T), p.TempDir()
	testkit.Value(db.Export(ctx, filepath.Join(folder, "copy")))
	data := filepath.Join(folder, "copy", artifact.DataName)
	s := testkit.Value(pebblestore.Open(data, pebblestore.Options{BallastBytes: -1}))
	m, err := artifact.Export(ctx, s, filepath.Join(folder, "dated"), artifact.ExportOptions{Created: created})
	testkit.Must(p.T, errors.Join(err, s.Close()))

	t := testkit.Value(transport.New(transport.Options{Store: p.store, Key: "test"}))
	testkit.Value(t.Publish(ctx, filepath.Join(folder, "dated"), m, p.bucket.Info))
	return p.newest(func(g transport.Generation) bool { return g.Name == transport.Name(m) })
}

// overdue leaves a stopped store as first does, but its artifact is so old that the next node replaces it at once.
func (p *exporters) overdue(dir string) transport.Generation {
	for _, kind := range []sidebucket.Kind{sidebucket.Turns, sidebucket.Manifests, sidebucket.Files} {
		testkit.Value(p.sides().Ensure(testkit.Context(p.T), kind))
	}
	option := p.option
	defer func() { p.option = option }()
	p.option = nil

	p.put(0, peerRows-1)
	db := p.node(dir)
	p.untilWell(db)
	g := p.publish(db, time.Now().Add(-2*time.Hour))
	p.put(peerRows-1, peerRows)
	p.evict(db)
	testkit.Must(p.T, db.Close())
	return g
}

// replaced waits until a node has replaced an artifact.
func (p *exporters) replaced(old transport.Generation) {
	p.Helper()
	p.newest(func(g transport.Generation) bool { return g.Name != old.Name })
}

func (p *exporters) wantRows(db *nodetest.DB, want, unconfirmed uint64) {
	p.Helper()
	got, err := db.Tables.Site.Count(testkit.Context(p.T), naturalv1fold.SiteAll())
	if s := db.Status(); got != want || err != nil || s.Unconfirmed != unconfirmed {
		p.Fatalf("%d rows, %d unconfirmed, %v; want %d and %d\nlast repair: %+v", got, s.Unconfirmed, err, want, unconfirmed, s.Repair)
	}
}

func TestNewAndExpiredNodesGetTheirPeersRows(t *testing.T) {
	t.Parallel()
	for _, where := range []string{"nats", "dir"} {
		t.Run(where, func(t *testing.T) {
			p, away := parallelPeers(t), t.TempDir()
			if where == "dir" {
				s, err := dir.Open(t.TempDir(), dir.Options{})
				testkit.Must(t, err)
				p.store, p.option = s, fold.Artifacts(s)
			}
			first := p.first(t.TempDir())
			second := p.node(away)
			p.wantRows(second, peerRows, 0)
			p.wantRows(p.node(t.TempDir(), fold.Scope("site.t1.")), peerRows/2, 0)

			testkit.Must(t, second.Close())
			testkit.Must(t, first.Tables.Site.Delete(testkit.Context(t), naturalv1fold.SiteKey{Tenant: "t0", Host: nodetest.Site(0).GetHost()}))
			p.put(peerRows, peerRows+3)
			p.evict(first)
			second = p.node(away)
			testkit.Must(t, second.WaitHydrated(testkit.Context(t)))
			p.wantRows(second, peerRows+2, 0)
			if _, err := p.js.Stream(testkit.Context(t), "OBJ_test-artifacts"); (err == nil) != (where == "nats") {
				t.Errorf("the object store in NATS: %v", err)
			}
		})
	}
}

func TestFirstNodeStartsOnABucketThatHasEvicted(t *testing.T) {
	p := parallelPeers(t)
	p.put(0, 5)
	p.evict()
	p.put(5, 8)
	first := p.node(t.TempDir())
	p.wantRows(first, 3, 0)
	p.newest(func(g transport.Generation) bool { return !whole(g) })
	p.put(8, 9)
	p.evict(first)
	p.wantRows(p.node(t.TempDir()), 4, 0)
}

func TestNewNodeWithoutPeersStartsFromTheLastArtifact(t *testing.T) {
	p := parallelPeers(t)
	testkit.Must(t, p.first(t.TempDir()).Close())
	p.wantRows(p.node(t.TempDir()), peerRows-1, peerRows-1)
}

// The first node to get the option has none of the evicted rows.
func TestIncompleteArtifactCostsNoRows(t *testing.T) {
	p, away, healthy := parallelPeers(t), t.TempDir(), t.TempDir()
	p.put(0, peerRows)
	p.option = nil
	expired, old := p.node(away), p.node(healthy)
	p.evict(expired, old)
	testkit.Must(t, expired.Close())
	p.put(peerRows, peerRows+1)
	p.evict(old)
	testkit.Must(t, old.Close())

	p.option = fold.Artifacts()
	p.put(peerRows+1, peerRows+2)
	empty := p.node(t.TempDir())
	p.wantRows(empty, 1, 0)
	p.newest(func(g transport.Generation) bool { return !whole(g) })
	expired = p.node(away)
	testkit.Must(t, expired.WaitHydrated(testkit.Context(t)))
	p.wantRows(expired, peerRows+1, peerRows)
	if expired.Status().Repair.Artifact == "" {
		t.Fatalf("the node has restored no artifact: %+v", expired.Status().Repair)
	}

	// The healthy node replaces the artifact that has a doubt.
	old = p.node(healthy)
	p.newest(whole)
	p.put(peerRows+2, peerRows+3)
	p.evict(old, empty, expired)
	p.wantRows(p.node(t.TempDir()), peerRows+3, 0)
	testkit.Eventually(t, "the incomplete nodes have settled", func() bool { return !strings.Contains(empty.Status().Owed+expired.Status().Owed, "listing") })
	p.wantRows(empty, peerRows+3, 0)
	p.wantRows(expired, peerRows+3, 0)
}

// faulty is a store that calls a function before it reads.
type faulty struct {
	objects.Store
	pointer func() error
	payload func() (done func())
}

func (f faulty) ReadPointer(ctx context.Context, key string) ([]byte, objects.Token, error) {
	if err := f.pointer(); err != nil {
		return nil, "", err
	}
	return f.Store.ReadPointer(ctx, key)
}

func (f faulty) Get(ctx context.Context, key string) (io.ReadCloser, objects.Info, error) {
	if f.payload != nil && strings.HasSuffix(key, ".tar") {
		defer f.payload()()
	}
	return f.Store.Get(ctx, key)
}

func TestALoneNewNodeWaitsForAFailingStore(t *testing.T) {
	p := parallelPeers(t)
	testkit.Must(t, p.first(t.TempDir()).Close())
	var reads atomic.Int64
	failing := faulty{Store: p.store, pointer: func() error {
		if reads.Add(1) <= 2 {
			return objects.ErrUnavailable
		}
		return nil
	}}
	p.wantRows(p.node(t.TempDir(), fold.Artifacts(failing)), peerRows-1, peerRows-1)
}

func TestANewNodeGetsPagesInsteadOfADamagedArtifactAndReplacesIt(t *testing.T) {
	p := parallelPeers(t)
	p.first(t.TempDir())
	g := p.newest(whole)
	testkit.Must(t, p.store.Put(testkit.Context(t), "test.payloads/"+g.Name+".tar", strings.NewReader("damaged")))
	p.wantRows(p.node(t.TempDir()), peerRows, 0)
	p.replaced(g)
}

func TestNodeWithArtifactsStartsWhileNATSIsDown(t *testing.T) {
	t.Parallel()
	s, dir := natstest.New(t), t.TempDir()
	p := newExporters(t, s.URL())
	testkit.Must(t, p.first(dir).Close())
	s.Stop()
	p.wantRows(p.node(dir), peerRows, 0)
	testkit.Must(t, s.Restart())
	p.wantRows(p.node(t.TempDir()), peerRows, 0)
}

func TestArtifactsOptionRefusesBadInput(t *testing.T) {
	nc := nodetest.Connect(t, natstest.New(t))
	for want, opts := range map[string][]fold.Option{
		"takes one store":    {fold.Artifacts(nil)},
		"use one of the two": {fold.Artifacts(), func(c *fold.Config) { c.Repair.Source = &transport.Source{} }},
		"CreateBucket":       {fold.Artifacts(), nodetest.Log(t)},
	} {
		if _, err := fold.Open(testkit.Context(t), nc, t.TempDir(), naturalv1fold.Test, opts...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestNewNodeGetsPagesIfTheArtifactsObjectIsLost(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(*exporters, jetstream.Stream) error{
		"purged": func(p *exporters, s jetstream.Stream) error { return s.Purge(testkit.Context(p.T)) },
		"deleted": func(p *exporters, _ jetstream.Stream) error {
			return p.js.DeleteObjectStore(testkit.Context(p.T), "test-artifacts")
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := parallelPeers(t)
			p.first(t.TempDir())
			p.wantRows(p.node(t.TempDir()), peerRows, 0)
			p.newest(whole)
			s, err := p.js.Stream(testkit.Context(t), "OBJ_test-artifacts")
			testkit.Must(t, err)
			testkit.Must(t, lose(p, s))
			p.wantRows(p.node(t.TempDir()), peerRows, 0)
		})
	}
}

func TestARestoreGoesOnOnceItsBadRowIsDeleted(t *testing.T) {
	p, bad := parallelPeers(t), nodetest.Site(7)
	peer := p.first(t.TempDir())
	hooks := fold.Hooks(naturalv1fold.SiteDesc, nil, func(_ context.Context, events []naturalv1fold.SiteEvent) error {
		if slices.ContainsFunc(events, func(e naturalv1fold.SiteEvent) bool { return e.New.GetHost() == bad.Host }) {
			return errors.New("a bug")
		}
		return nil
	})
	// Until the delete, the bucket has no message of the key. That must not count as a correction.
	correct := func(c *fold.Config) {
		c.Events.FlushFailed = func(_ error, failures int) {
			if failures != 5 {
				return
			}
			if err := peer.Tables.Site.Delete(t.Context(), naturalv1fold.SiteKey{Tenant: bad.Tenant, Host: bad.Host}); err != nil {
				t.Error(err)
			}
		}
	}
	db := p.node(t.TempDir(), hooks, correct)
	p.wantRows(peer, peerRows-1, 0)
	p.wantRows(db, peerRows-1, 0)
	if n := db.Status().RejectedKeys; n != 0 {
		t.Errorf("%d keys are rejected", n)
	}
}

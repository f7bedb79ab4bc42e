package healing

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/artifact/objects/dir"
	"github.com/typedfold/fold/runtime/kv"
)

// overtaken is an object store during whose uploads the bucket's only row is rewritten twice. That moves the first
// revision past each artifact before it is published.
type overtaken struct {
	objects.Store
	p *exporters
	// exporter is closed once db is set.
	exporter chan struct{}
	db       *nodetest.DB
}

func (s *overtaken) Put(ctx context.Context, key string, r io.Reader) error {
	if strings.HasSuffix(key, ".tar") {
		if err := errors.Join(s.beat(ctx), s.beat(ctx)); err != nil {
			return err
		}
	}
	return s.Store.Put(ctx, key, r)
}

// beat rewrites the row, and waits until the exporter has passed it.
func (s *overtaken) beat(ctx context.Context) error {
	select {
	case <-s.exporter:
	case <-ctx.Done():
		return ctx.Err()
	}
	rev, err := naturalv1fold.NewSiteWriter(s.p.bucket).Put(ctx, nodetest.Site(0))
	if err != nil {
		return err
	}
	return s.db.WaitApplied(ctx, kv.Revision(rev.Seq()))
}

// busy starts a node whose artifacts are all overtaken, and returns its store.
func (p *exporters) busy(opts ...fold.Option) *overtaken {
	files, err := dir.Open(p.TempDir(), dir.Options{})
	testkit.Must(p.T, err)
	s := &overtaken{Store: files, p: p, exporter: make(chan struct{})}
	p.store, p.option = s, fold.Artifacts(s)

	s.db = p.node(p.TempDir(), opts...)
	p.untilWell(s.db) // so that it knows that its first load has missed no row
	close(s.exporter)
	for range 3 {
		testkit.Must(p.T, s.beat(testkit.Context(p.T)))
	}
	testkit.Eventually(p.T, "an artifact is published", func() bool { return p.exports.Load() > 0 })
	return s
}

// evictByAge makes a max age the bucket's only way to evict. With 0 it evicts nothing.
func (p *exporters) evictByAge(maxAge time.Duration) {
	stream, err := p.js.Stream(testkit.Context(p.T), "KV_test")
	testkit.Must(p.T, err)

	config := stream.CachedInfo().Config
	config.Discard, config.MaxAge = jetstream.DiscardNew, maxAge
	_, err = p.js.UpdateStream(testkit.Context(p.T), config)
	testkit.Must(p.T, err)
}

func (p *exporters) wantRestored(db *nodetest.DB, rows uint64) {
	p.Helper()
	testkit.Must(p.T, db.WaitHydrated(testkit.Context(p.T)))
	p.wantRows(db, rows, 0)
	if s := db.Status(); s.Repair == nil || s.Repair.Artifact == "" || strings.Contains(s.Owed, "listing") {
		p.Errorf("got the repair %+v and the pending audit %q, want a restore that leaves no doubt", s.Repair, s.Owed)
	}
}

func TestNewNodeStartsFromAnArtifactOfABusyBucket(t *testing.T) {
	p := parallelPeers(t)
	p.evictByAge(time.Hour)
	p.busy()
	p.wantRestored(p.node(t.TempDir()), 1)
}

// The exporter receives no message, so only its watch can tell how old its cursor is.
func TestNewNodeStartsFromAnArtifactWhileAnotherScopeIsBusy(t *testing.T) {
	testkit.Long(t)
	p, scope := parallelPeers(t), fold.Scope("site.t1.")
	p.evictByAge(time.Hour)
	p.put(0, 1)
	p.put(0, 1) // a cursor has a time only once the log's first revision has moved
	p.busy(scope)
	p.wantRestored(p.node(t.TempDir(), scope), 0)
}

func TestReturningNodeRestoresAnArtifactOfABusyBucket(t *testing.T) {
	p, away := parallelPeers(t), t.TempDir()
	p.evictByAge(0) // so the node records no age limit, and its cursor expires at once
	p.put(0, 1)
	testkit.Must(t, p.node(away).Close())

	p.evictByAge(time.Hour)
	p.busy()
	p.wantRestored(p.node(away), 1)
}

func TestNodesNeedNoArtifactOfABusyBucketThatEvictsNothing(t *testing.T) {
	p, away := parallelPeers(t), t.TempDir()
	p.evictByAge(0)
	p.put(0, 1)
	testkit.Must(t, p.node(away).Close())

	p.busy()
	for _, folder := range []string{away, t.TempDir()} {
		db := p.node(folder)
		testkit.Must(t, db.WaitHydrated(testkit.Context(t)))
		p.wantRows(db, 1, 0)
	}
	if log := p.log.String(); strings.Contains(log, "waiting for") {
		t.Errorf("got the log %q, want no wait", log)
	}
}

// The bucket has no room for a largest value, so it may have been full after each artifact.
func TestNewNodeStartsAlthoughEveryArtifactExpires(t *testing.T) {
	p := parallelPeers(t)
	p.busy()
	db := p.node(t.TempDir())
	p.wantRows(db, 1, 0)
	p.untilWell(db)
}

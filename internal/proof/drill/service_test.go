//go:build unix

package drill

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	recipesv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/recipes/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/recipes/v1/recipesv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

const (
	bucketSettings = "--ttls"

	// The hosts of the routes that are special.
	revokedHost = "shop.example"
	expiredHost = "expired"
	leasedHost  = "leased" // has a TTL that outlasts the test

	// The writer changes churnedRows routes. The quietRows others have 1 kB each, and never change.
	churnedRows = 100
	quietRows   = 200

	shortTTL = 3 * time.Second
)

// renamedBucket lets the generated writers use the manual's bucket.
var renamedBucket = runtime.WithLogicalBucket("recipes")

// service is the setting of every recipe: a writer, a node with a disk, and a strict node in memory.
// The rows of each running node are compared with the writer's record all the time, whether it is ready or not.
type service struct {
	*site                  // has the bucket that the writer uses
	local *natstest.Server // the server of the nodes and the operator
	shell *node
	store string

	record       *record
	disk, memory *replica
	running      map[*replica]bool

	stopWriter func() // nil while the writer is paused
	rounds     atomic.Int64
	switched   bool // whether the writer uses RouteV2
}

// newService creates the bucket with the command. It starts no node yet.
func newService(hub *site, local *natstest.Server, flags string) *service {
	s := &service{site: hub, local: local, store: hub.TempDir(), record: newRecord(), running: map[*replica]bool{}}
	s.shell = s.host(local)
	s.shell.env = append(s.shell.env, "STORE="+s.store, "BACKUP="+s.shared, "FOLD_SCHEMA="+s.writeSchema())

	s.loseBucket()
	s.host(s.srv).sh("fold bucket create edge " + bucketSettings + " " + flags)
	s.bucket = testkit.Value(natskv.Open(s.ctx(), s.js, "edge", natskv.BucketConfig{}))
	return s
}

// writeSchema returns a folder that has the service's tables in the manual's bucket. The generated code can't name that
// bucket, since its keys would overlap with those of the examples.
func (s *service) writeSchema() string {
	text := testkit.Value(os.ReadFile(root + "/internal/testkit/foldtest/proto/recipes/v1/recipes.proto"))
	renamed := strings.Replace(string(text), `bucket: "recipes"`, `bucket: "edge"`, 1)

	dir := s.TempDir()
	testkit.Must(s, os.WriteFile(filepath.Join(dir, "recipes.proto"), []byte(renamed), 0o600))
	return dir
}

// runningService returns a service at work on a single server.
func runningService(t *testing.T) *service {
	site := newSite(t)
	s := newService(site, site.srv, "")
	s.startNodes()
	s.fill()
	return s
}

func (s *service) loseBucket() { testkit.Must(s, s.js.DeleteKeyValue(s.ctx(), "edge")) }

// repeat calls f at intervals until stop is called, which waits for the last call.
func (s *service) repeat(interval time.Duration, f func() error) (stop func()) {
	ctx, cancel := context.WithCancel(s.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for tick := time.Tick(interval); ctx.Err() == nil; <-tick {
			if err := f(); err != nil && s.Context().Err() == nil {
				s.Error(err)
				return
			}
		}
	})

	stop = func() {
		cancel()
		wg.Wait()
	}
	s.Cleanup(stop)
	return stop
}

// key returns the key of a host's route in the writer's present table.
func (s *service) key(host string) string {
	if s.switched {
		return recipesv1fold.RouteV2Key{Tenant: "acme", Host: host}.String()
	}
	return recipesv1fold.RouteKey{Host: host}.String()
}

// write records and writes a route, or deletes it if token is absent. It retries, since the bucket may be missing.
func (s *service) write(host, token string, opts ...runtime.WriterOption) (err error) {
	s.record.set(s.key(host), token)
	opts = append(opts, renamedBucket)
	v1 := recipesv1fold.NewRouteWriter(s.bucket, opts...)
	v2 := recipesv1fold.NewRouteV2Writer(s.bucket, opts...)

	ctx, cancel := context.WithTimeout(s.Context(), 3*slack)
	defer cancel()
	timeout := testkit.Poll(ctx, func() bool {
		switch {
		case s.switched && token == absent:
			err = v2.Delete(ctx, recipesv1fold.RouteV2Key{Tenant: "acme", Host: host})
		case s.switched:
			_, err = v2.Put(ctx, &recipesv1.RouteV2{Tenant: "acme", Host: host, Token: token})
		case token == absent:
			err = v1.Delete(ctx, recipesv1fold.RouteKey{Host: host})
		default:
			_, err = v1.Put(ctx, &recipesv1.Route{Tenant: "acme", Host: host, Token: token})
		}
		return err == nil
	})
	return errors.Join(timeout, err)
}

func churnedHost(i int64) string { return fmt.Sprint("w", i) }

// fill writes the first routes, and starts the writer.
func (s *service) fill() {
	for i := range quietRows {
		var token strings.Builder
		for token.Len() < 1000 {
			token.WriteString(rand.Text())
		}
		testkit.Must(s, s.write(fmt.Sprint("t", i), token.String()))
	}
	for i := range int64(churnedRows) {
		testkit.Must(s, s.write(churnedHost(i), "first"))
	}
	testkit.Must(s, s.write(revokedHost, "secret"))
	testkit.Must(s, s.write(leasedHost, "first", fold.WithTTL(time.Hour)))

	s.agree()
	s.resumeWriter()
}

// resumeWriter starts the writer. In each round, it adds a route, changes another, and deletes a third.
func (s *service) resumeWriter() {
	if s.stopWriter != nil {
		return
	}
	s.stopWriter = s.repeat(25*time.Millisecond, func() error {
		i := s.rounds.Load()
		defer s.rounds.Add(1)
		return errors.Join(
			s.write(churnedHost(i+churnedRows), "first"),
			s.write(churnedHost(i+churnedRows/2), "second"),
			s.write(churnedHost(i), absent))
	})
}

func (s *service) pauseWriter() {
	if s.stopWriter != nil {
		s.stopWriter()
		s.stopWriter = nil
	}
}

// withoutWrites calls f while every recorded write is in the bucket.
func (s *service) withoutWrites(f func()) {
	s.Helper()
	wasWriting := s.stopWriter != nil
	s.pauseWriter()
	f()
	if wasWriting {
		s.resumeWriter()
	}
}

// awaitWrites lets the writer make some changes, unless it is paused.
func (s *service) awaitWrites() {
	s.Helper()
	enough := s.rounds.Load() + 5
	s.await("more writes", 0, func() bool { return s.stopWriter == nil || s.rounds.Load() >= enough })
}

// putExpiring writes the route whose TTL endRows waits for.
func (s *service) putExpiring(ttl time.Duration) {
	// A node may drop the row at any time, so its end is recorded before a node can have it.
	s.record.set(s.key(expiredHost), "first")
	s.record.set(s.key(expiredHost), absent)
	w := recipesv1fold.NewRouteWriter(s.bucket, renamedBucket, fold.WithTTL(ttl))
	_, err := w.Put(s.ctx(), &recipesv1.Route{Tenant: "acme", Host: expiredHost, Token: "first"})
	testkit.Must(s, err)
}

// putNote writes the row that a test evicts, and returns its key. Nodes keep an evicted note, unlike a route.
func (s *service) putNote() string {
	const key = "note.evicted"
	s.record.set(key, "first")
	_, err := s.disk.Tables.Note.Put(s.ctx(), &recipesv1.Note{Id: "evicted", Text: "first"})
	testkit.Must(s, err)

	s.agree()
	return key
}

// endRows revokes one route, and waits until another has expired in the bucket. The nodes drop that one a little later.
func (s *service) endRows() {
	s.record.set(s.key(revokedHost), absent)
	revoked := recipesv1fold.RouteKey{Host: revokedHost}
	testkit.Must(s, recipesv1fold.NewRouteWriter(s.bucket, renamedBucket).Delete(s.ctx(), revoked, fold.Purge()))

	s.await("the end of the TTL", 0, func() bool {
		_, err := s.bucket.Get(s.Context(), s.key(expiredHost))
		return errors.Is(err, kv.ErrKeyNotFound)
	})
	s.awaitWrites()
}

// replica is a node of the service.
type replica struct {
	*fold.DB[recipesv1fold.RecipesTables]
	name  string
	relay *natstest.Relay // carries its connection
	stop  func()

	mu sync.Mutex
	at position
}

// rows returns the rows of all tables.
func (r *replica) rows(ctx context.Context) (rows, error) {
	got := rows{}
	for row, err := range r.Tables.Route.List(ctx, recipesv1fold.RouteAll()) {
		if err != nil {
			return nil, err
		}
		got[row.Key.String()] = row.Value.GetToken()
	}
	for row, err := range r.Tables.RouteV2.List(ctx, recipesv1fold.RouteV2All()) {
		if err != nil {
			return nil, err
		}
		got[row.Key.String()] = row.Value.GetToken()
	}
	for row, err := range r.Tables.Note.List(ctx, recipesv1fold.NoteAll()) {
		if err != nil {
			return nil, err
		}
		got[row.Key.String()] = row.Value.GetText()
	}
	return got, nil
}

// compare checks a node's rows against the record. If from is nil, the node may be anywhere after its last position.
func (s *service) compare(r *replica, from position) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	if from == nil {
		from = r.at
	}
	got, err := r.rows(s.Context())
	if err == nil {
		err = s.record.advance(from, got)
	}
	if err != nil {
		return fmt.Errorf("node %s (ready: %v): %w", r.name, r.Ready() == nil, err)
	}

	r.at = from
	return nil
}

// start opens a node. From its first read on, it must have every write that preceded its start.
func (s *service) start(name, dir string, opts ...fold.Option) *replica {
	s.Helper()
	r := &replica{name: name, relay: natstest.NewRelay(s, strings.TrimPrefix(s.local.URL(), "nats://"))}
	s.withoutWrites(func() { r.at = s.record.end() })

	nc, err := fold.Connect(s.ctx(), r.relay.URL())
	testkit.Must(s, err)
	s.Cleanup(nc.Close)
	opts = append(opts, fold.Logger(testkit.Logger(s, name)), func(c *fold.Config) { c.BucketName = "edge" })
	r.DB, err = fold.Open(s.ctx(), nc, dir, recipesv1fold.Recipes, opts...)
	testkit.Must(s, err)
	s.Cleanup(func() { _ = r.Close() })
	testkit.Must(s, s.compare(r, nil))

	stopComparing := s.repeat(100*time.Millisecond, func() error { return s.compare(r, nil) })
	s.running[r] = true
	r.stop = func() {
		stopComparing()
		delete(s.running, r)
		testkit.Must(s, r.Close())
	}
	return r
}

// startNodes starts those of the two nodes that are not running.
func (s *service) startNodes() {
	s.Helper()
	if !s.running[s.disk] {
		s.disk = s.start("disk", s.store, fold.Join("disk", nil), fold.Artifacts())
	}
	if !s.running[s.memory] {
		s.memory = s.start("memory", "", fold.Join("memory", nil), fold.InMemory(), fold.StrictReadiness())
	}
}

// agree waits until every running node is ready, and has exactly the newest rows of the record.
func (s *service) agree() {
	s.Helper()
	s.withoutWrites(func() {
		s.Helper()
		for r := range s.running {
			var err error
			_ = testkit.Poll(testkit.Within(s, 2*slack), func() bool {
				err = errors.Join(r.Ready(), s.compare(r, s.record.end()))
				return err == nil || s.Failed()
			})
			testkit.Must(s, err)
		}
	})
}

// hasStopped reports whether the node has noticed a new bucket, and does not follow it.
func (r *replica) hasStopped() bool {
	return errors.Is(r.Err(), kv.ErrLogReplaced) || errors.Is(r.Err(), kv.ErrLogRewound)
}

// awaitNotice waits until the running nodes have noticed a new bucket, as they would while an operator reads on.
func (s *service) awaitNotice() {
	s.Helper()
	for r := range s.running {
		s.await("node "+r.name+" stops following", 0, func() bool { return r.hasStopped() || s.Failed() })
	}
}

// finish checks the outcome of a recipe, on the old nodes and on a new one that has only the bucket to read.
func (s *service) finish() {
	s.Helper()
	s.resumeWriter()
	s.awaitWrites()
	s.pauseWriter()
	s.agree()
	s.start("new", s.TempDir())

	leased, err := s.bucket.Get(s.ctx(), s.key(leasedHost))
	if err != nil || leased.TTL <= 0 || leased.TTL > time.Hour {
		s.Errorf("the leased route has the TTL %v and the error %v, want the rest of 1h", leased.TTL, err)
	}
}

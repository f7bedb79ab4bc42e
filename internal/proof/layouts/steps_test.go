package layouts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	lbv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1/lbv1fold"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
)

// step is a part of the scenario.
type step struct {
	name string
	row  string // in the manual's table
	// run returns the first error of the product. If it calls measure, it must be repeatable at the same cost.
	run func(*run) error
	// prepare, if not nil, runs before all steps, while the layout is still whole.
	prepare func(*run) error
	// warns is a part of the warnings that the step provokes.
	warns string
	// polls makes a series of requests for one stream's info count as one, since a timer decides on its length.
	polls bool
	// overlap widens the recorded requests and round trips, if the node's background work races with the step's end.
	overlap int
	// spread widens the recorded bytes, for messages that hold a number whose length differs between runs.
	spread int
	// onRequest limits the step to the layouts that list it.
	onRequest bool
}

// The rows of the manual's table that have several steps.
const (
	starts = "A first start, a restart, reads"
	writes = "Single writes"
	fleet  = "`fold wait`, `--wait`"
	nova   = "nova"
)

// The large values come last, since a link that they close would fail the steps after them.
var steps = []step{
	{name: "start", row: starts, run: firstStart, prepare: seed, overlap: 1},
	{name: "restart", row: starts, run: restart},
	{name: "scoped", row: starts, run: scopedRestart},
	{name: "memory", row: "`InMemory`", run: inMemory},
	{name: "render", row: "`Render`", run: renderAgain, warns: errReload.Error()},
	{name: "put", row: writes, run: put},
	{name: "create", row: writes, run: create},
	{name: "update", row: writes, run: updateRow},
	{name: "mutate", row: writes, run: mutate},
	{name: "delete", row: writes, run: deleteRow},
	{name: "conflict", row: writes, run: conflict},
	{name: "decline", row: writes, run: decline},
	{name: "race", row: writes, run: race},
	{name: "batch", row: "Batches", run: batch},
	{name: "sync", row: "`Sync`", run: syncAndGet},
	{name: "fence", row: "`Fence`", run: fence},
	{name: "lead", row: "`Lead`", run: lead, spread: 4},
	{name: "elect", row: "`Elect`", run: elect},
	{name: "lock", row: "`Lock`", run: lock},
	{name: "first-elect", row: "`Elect`", run: firstElection, onRequest: true},
	{name: "session", row: "Sessions", run: session},
	{name: "apply", row: fleet, run: applyAndWait, polls: true, overlap: 2},
	{name: "wait", row: fleet, run: waitForMany, polls: true, overlap: 2},
	{name: "artifact", row: "Artifacts in NATS", run: startFromArtifact, prepare: evictRow, overlap: 3},
	{name: "append", row: nova, run: appendRecord, prepare: createStream, spread: 4},
	{name: "read", row: nova, run: readRecord, spread: 4},
	{name: "large-append", row: nova, run: largeAppend},
	{name: "large", row: "Values up to `max_payload`", run: largeValue},
}

// The buckets.
const (
	edge     = "edge"
	control  = "control"  // gets a fence
	tunnels  = "tunnels"  // has the rows of sessions
	evicting = "evicting" // has the tables of edge, and room for 64 kB
)

type edgeDB = fold.DB[lbv1fold.EdgeTables]

func (r *run) edge() *edgeDB { return node(r, "edge", lbv1fold.Edge) }

func route(host, backend string) *lbv1.Route { return &lbv1.Route{Host: host, Backend: backend} }

func key(host string) lbv1fold.RouteKey { return lbv1fold.RouteKey{Host: host} }

// serves returns an error unless a node has the route.
func serves(ctx context.Context, tables lbv1fold.EdgeTables, host, backend string) error {
	got, _, err := tables.Route.Get(ctx, key(host))
	if err == nil && got.GetBackend() != backend {
		return fmt.Errorf("%s has the backend %.20q, want %.20q", host, got.GetBackend(), backend)
	}
	return err
}

// background runs f until the step returns and calls stop. ended is closed if f returns before that.
func (r *run) background(f func(context.Context) error) (ended <-chan struct{}, stop func() error) {
	ctx, cancel := context.WithCancel(r.ctx)
	done := make(chan struct{})
	var err error
	go func() {
		defer close(done)
		err = f(ctx)
	}()
	return done, func() error {
		cancel()
		<-done
		if errors.Is(err, context.Canceled) {
			return nil
		}
		return err
	}
}

// seed overwrites a row. A node behind a mirror can't tell that gap in the revisions from a write that is on its way.
func seed(r *run) error {
	routes := r.edge().Tables.Route
	return errors.Join(errOf(routes.Put(r.ctx, route("seed", "old"))), errOf(routes.Put(r.ctx, route("seed", "web"))))
}

// start opens a node, reads a row and closes it. It measures Open.
func (r *run) start(dir string) error {
	nc := keep(r, "connection", func() *nats.Conn { return r.connect(r.url()) })
	var db *edgeDB
	if err := r.measure(edge, func() (err error) {
		db, err = open(r, nc, dir, lbv1fold.Edge)
		return err
	}); err != nil {
		return err
	}
	return errors.Join(serves(r.ctx, db.Tables, "seed", "web"), db.Close())
}

func firstStart(r *run) error { return r.start(r.t.TempDir()) }

func restart(r *run) error {
	dir := keep(r, "store", r.t.TempDir)
	if err := r.once("first start", func() error { return r.start(dir) }); err != nil {
		return err
	}
	return r.start(dir)
}

// scopedRestart measures the restart of a node whose scope has no row, after a write outside that scope. At a site that
// is cut off, nobody can write.
func scopedRestart(r *run) error {
	dir := keep(r, "store", r.t.TempDir)
	nc := keep(r, "connection", func() *nats.Conn { return r.connect(r.url()) })

	var db *edgeDB
	start := func() (err error) {
		db, err = open(r, nc, dir, lbv1fold.Edge, fold.Scope("backend."))
		return err
	}
	if err := r.once("first start", func() error {
		if err := start(); err != nil {
			return err
		}
		return db.Close()
	}); err != nil {
		return err
	}

	if !r.cutOff {
		writer, err := open(r, nc, keep(r, "writer's store", r.t.TempDir), lbv1fold.Edge)
		if err != nil {
			return err
		}
		_, err = writer.Tables.Route.Put(r.ctx, route("unscoped", r.name())) // it returns once a mirror has the row
		if err := errors.Join(err, writer.Close()); err != nil {
			return err
		}
	}

	if err := r.measure(edge, start); err != nil {
		return err
	}
	return db.Close()
}

// inMemory has a node without a disk read a row, get an update and write. It measures that write. The node may start
// empty, and must not do so in any layout. At a site that is cut off it only reads, since nobody can write there.
func inMemory(r *run) error {
	db := node(r, "memory", lbv1fold.Edge, fold.InMemory(), fold.AllowEmptyStart())
	if err := serves(r.ctx, db.Tables, "seed", "web"); err != nil || r.cutOff {
		return err
	}
	host := r.name()
	if _, err := r.edge().Tables.Route.Put(r.ctx, route(host, "old")); err != nil {
		return err
	}
	if err := r.await("the update", func() bool { return serves(r.ctx, db.Tables, host, "old") == nil }); err != nil {
		return err
	}
	write := func() error { return errOf(db.Tables.Route.Put(r.ctx, route(host, "new"))) }
	if err := r.measure(edge, write); err != nil {
		return err
	}
	return serves(r.ctx, db.Tables, host, "new")
}

var errReload = errors.New("the proxy is not up yet")

// renderAgain has a first reload fail, as when an agent starts before its proxy.
func renderAgain(r *run) error {
	db := r.edge()
	var calls atomic.Int32
	var loaded atomic.Bool
	_, stop := r.background(func(ctx context.Context) error {
		return db.Render(ctx, func(ctx context.Context, tables lbv1fold.EdgeTables) error {
			if calls.Add(1) == 1 {
				return errReload
			}
			err := serves(ctx, tables, "seed", "web")
			loaded.Store(err == nil)
			return err
		})
	})
	return errors.Join(r.await("Render to be called again after a failure", loaded.Load), stop())
}

func fence(r *run) error {
	db, old, current := node(r, "writer", ownedv1fold.Control), r.name(), r.name()
	if _, err := db.Fence(r.ctx, old); err != nil {
		return err
	}
	if err := r.measure(control, func() error { return errOf(db.Fence(r.ctx, current)) }); err != nil {
		return err
	}
	row := &ownedv1.Policy{Id: r.name()}
	if _, err := db.With(fold.WithFencingToken(old)).Policy.Put(r.ctx, row); !errors.Is(err, fold.ErrFencedOut) {
		return fmt.Errorf("a write with the old token: got %v, want ErrFencedOut", err)
	}
	if _, err := db.With(fold.WithFencingToken(current)).Policy.Put(r.ctx, row); err != nil {
		return err
	}
	return errOf(db.Fence(r.ctx, "")) // or else Lead would wait for a TTL
}

// ttl is that of terms and sessions. None should end by it.
const ttl = 10 * time.Minute

// lead measures a leader's Create. An election's requests depend on timers.
func lead(r *run) error {
	db := node(r, "leader", ownedv1fold.Control)
	terms := make(chan *fold.Term, 1)
	ended, stop := r.background(func(ctx context.Context) error {
		return db.Lead(ctx, ttl, func(_ context.Context, term *fold.Term) error {
			terms <- term
			return nil
		})
	})
	select {
	case term := <-terms:
		policies := db.With(term).Policy
		write := func() error { return errOf(policies.Create(r.ctx, &ownedv1.Policy{Id: r.name()})) }
		return errors.Join(write(), r.measure(control, write), stop())
	case <-ended:
		return stop()
	}
}

func elect(r *run) error { return r.win(node(r, "candidate", ownedv1fold.Tunnels).Elect) }

func lock(r *run) error {
	return node(r, "holder", ownedv1fold.Tunnels).Lock(r.ctx, "job", ttl, func(context.Context) error { return nil })
}

// firstElection has a node create the side bucket that elections need. Its settings must pass a check.
func firstElection(r *run) error {
	if err := r.win(r.edge().Elect); err != nil {
		return err
	}
	return errOf(r.fold(r.ctx, "bucket", "check", edge, "--server", r.origin))
}

// win runs an election until the node has won it.
func (r *run) win(elect func(context.Context, string, time.Duration, func(context.Context) error) error) error {
	won := make(chan struct{}, 1)
	ended, stop := r.background(func(ctx context.Context) error {
		return elect(ctx, "job", ttl, func(context.Context) error {
			won <- struct{}{}
			return nil
		})
	})
	select {
	case <-won:
	case <-ended:
	}
	return stop()
}

// session measures the Create of an owned row, which must be gone once the session is closed.
func session(r *run) error {
	db, row := node(r, "owner", ownedv1fold.Tunnels), &ownedv1.Tunnel{Id: r.name()}
	var held atomic.Bool
	s, err := db.StartSession(ttl, func(context.Context, *fold.Session) error {
		held.Store(true)
		return nil
	})
	if err != nil {
		return err
	}
	if err := r.await("the session", held.Load); err != nil {
		return err
	}
	if err := r.measure(tunnels, func() error { return errOf(db.With(s).Tunnel.Create(r.ctx, row)) }); err != nil {
		return err
	}
	if err := s.Close(r.ctx); err != nil {
		return err
	}
	return r.await("the session's row to go", func() bool {
		has, err := db.Tables.Tunnel.Has(r.ctx, ownedv1fold.TunnelKey{ID: row.Id})
		return err == nil && !has
	})
}

// member returns a node of the fleet. It has one name in all steps, so that the roster has no other.
func (r *run) member() *edgeDB { return node(r, "member", lbv1fold.Edge, fold.Join("member", nil)) }

// wait runs a command that waits for the fleet.
func (r *run) wait(args ...string) error {
	out, err := r.command(args...)
	if err == nil && !strings.Contains(out, "1 applied") {
		return fmt.Errorf("the wait has not counted the node:\n%s", out)
	}
	return err
}

func applyAndWait(r *run) error {
	db, backend := r.member(), r.name()
	loaded := keep(r, "proxy", func() *atomic.Pointer[lbv1.Route] {
		var loaded atomic.Pointer[lbv1.Route]
		first := make(chan struct{}, 1)
		go db.Render(context.Background(), func(ctx context.Context, tables lbv1fold.EdgeTables) error { // until Close
			row, _, err := tables.Route.Get(ctx, key("applied"))
			loaded.Store(row)
			select {
			case first <- struct{}{}:
			default:
			}
			return err
		})
		testkit.Receive(r.t, "the first call of Render", first)
		return &loaded
	})
	file := filepath.Join(r.t.TempDir(), "routes.yaml")
	testkit.Must(r.t, os.WriteFile(file, []byte("Route: [{host: applied, backend: "+backend+"}]"), 0o600))
	if err := r.measure(edge, func() error { return r.wait("apply", "-f", file, "--yes", "--wait") }); err != nil {
		return err
	}
	if got := loaded.Load().GetBackend(); got != backend {
		return fmt.Errorf("the wait has passed while the proxy has the backend %q, want %q", got, backend)
	}
	return nil
}

// waitForMany measures a wait after writes that overwrite each other.
func waitForMany(r *run) error {
	db := r.member()
	if !r.cutOff {
		for i := range 12 {
			if _, err := db.Tables.Route.Put(r.ctx, route(fmt.Sprint("busy", i%4), "web")); err != nil {
				return err
			}
		}
	}
	return r.measure(edge, func() error { return r.wait("wait", "--bucket", edge) })
}

func inEvicting(c *fold.Config) { c.BucketName = evicting }

// evictRow leaves the only copy of a row in the store of a node.
func evictRow(r *run) error {
	db, err := open(r, r.connect(r.url()), filepath.Join(r.home, "exporter"), lbv1fold.Edge, inEvicting)
	if err != nil {
		return err
	}
	r.closers = append(r.closers, db.Close)
	_, err = db.Tables.Route.Put(r.ctx, route("evicted", "web"))
	for i := 0; i < 6 && err == nil; i++ {
		_, err = db.Tables.Route.Put(r.ctx, route(r.name(), strings.Repeat("x", 16<<10)))
	}
	return err
}

// startFromArtifact measures the Open of a new node, once an artifact is there.
func startFromArtifact(r *run) error {
	nc := keep(r, "connection", func() *nats.Conn { return r.connect(r.url()) })
	start := func(dir string) (*edgeDB, error) {
		return open(r, nc, dir, lbv1fold.Edge, inEvicting, fold.Artifacts())
	}
	newNode := func() error {
		var db *edgeDB
		if err := r.measure(evicting, func() (err error) {
			db, err = start(r.t.TempDir())
			return err
		}); err != nil {
			return err
		}
		return errors.Join(serves(r.ctx, db.Tables, "evicted", "web"), db.Close())
	}
	if err := r.once("export", func() error {
		exporter, err := start(filepath.Join(r.home, "exporter"))
		if err != nil {
			return err
		}
		testkit.Eventually(r.t, "an artifact is published", func() bool {
			export := exporter.Status().Export
			return export != nil && export.Revision != 0
		})
		return errors.Join(newNode(), exporter.Close())
	}); err != nil {
		return err
	}
	return newNode()
}

func errOf[T any](_ T, err error) error { return err }

package week

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	goruntime "runtime"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/node/setup"
	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// fleet is the bucket of one kind with its nodes. One goroutine at a time uses it.
type fleet struct {
	kind
	ctx    context.Context
	server *server
	dir    string
	log    *nodeLog
	// followed is the name of the nodes' bucket, and origin that of the one which takes the writes.
	followed, origin string
	writer           writer

	nodes []*node
	// added counts the nodes that the fleet has ever had.
	added int
	model model
	// beats, overwrites and increments count the rounds of traffic, the writes of hot keys and the calls of Mutate.
	beats, overwrites, increments int
	// unseen has the keys that were last written while no node followed the bucket.
	unseen map[key]bool

	step string
	// faults has an entry for each step that has begun.
	faults map[string][]string
	// mustDoubt is true from the step kind.doubts on.
	mustDoubt bool
	// isBroken is true after a fault that leaves nothing to test.
	isBroken bool
}

// node has a nil db while it is stopped.
type node struct {
	name string
	nc   *nats.Conn
	db   *fold.DB[replica]
}

// newFleet creates the buckets as the fold command does.
func newFleet(t *testing.T, s *server, k kind) *fleet {
	if k.table == nil {
		k.table = routes
	}
	f := &fleet{
		kind: k, ctx: testkit.Within(t, 24*time.Hour), server: s, dir: t.TempDir(), log: &nodeLog{},
		followed: k.name, origin: k.name, model: model{}, unseen: map[key]bool{}, faults: map[string][]string{},
	}
	if k.mirrored {
		f.origin += "-origin"
	}

	testkit.Must(t, k.settings.Validate())
	sides := testkit.Value(setup.KindsOf(setup.Features()))
	testkit.Value(setup.Of(s.js, f.origin).Create(f.ctx, setup.Wanted{Settings: k.settings, Kinds: sides}, nil))
	f.writer = k.table.writer(testkit.Value(natskv.Open(f.ctx, s.js, f.origin, natskv.BucketConfig{})))
	if k.mirrored {
		source := setup.MirrorOf(f.origin, hubDomain)
		testkit.Value(setup.Of(s.js, f.followed).Create(f.ctx, setup.Wanted{Kinds: sides}, source))
		config := testkit.Value(s.js.Stream(f.ctx, "KV_"+f.followed)).CachedInfo().Config
		config.MirrorDirect = false // on one server, the mirror would answer reads that are meant for its origin
		testkit.Value(s.js.UpdateStream(f.ctx, config))
	}

	t.Cleanup(func() {
		for _, n := range f.running() {
			if err := n.close(); err != nil {
				t.Errorf("Close of %s of %s returns %v, want nil", n.name, f.name, err)
			}
		}
	})
	return f
}

// must ends the fleet's week after an error. The other fleets go on.
func (f *fleet) must(what string, err error) {
	if err != nil {
		f.fault("%s: got %v, want no error", what, err)
		f.judgeLog()
		f.isBroken = true
		goruntime.Goexit()
	}
}

// bounded returns a context for one call.
func (f *fleet) bounded() (context.Context, context.CancelFunc) {
	return context.WithTimeout(f.ctx, testkit.Patience)
}

func (f *fleet) running() []*node {
	return slices.DeleteFunc(slices.Clone(f.nodes), func(n *node) bool { return n.db == nil })
}

// state returns that of the stream which takes the writes.
func (f *fleet) state() jetstream.StreamState {
	ctx, cancel := f.bounded()
	defer cancel()
	stream, err := f.server.js.Stream(ctx, "KV_"+f.origin)
	f.must("reading the bucket's state", err)
	return stream.CachedInfo().State
}

func (f *fleet) options(n *node) []fold.Option {
	options := []fold.Option{
		fold.Join(n.name, nil), fold.Logger(slog.New(f.log.handler(n.name))), nodetest.NoBallast,
		func(c *fold.Config) {
			c.BucketName, c.HTTP.NoSocket = f.followed, true
			c.Store.Memory = &pebblestore.Memory{Bytes: 4 << 20}
		},
	}
	if f.hasLimit() && f.table == routes {
		options = append(options, fold.KeepEvictedRows())
	}
	if f.scoped {
		var prefixes []string
		for _, group := range scopedGroups {
			prefixes = append(prefixes, ft.RouteByTenant(group).String())
		}
		options = append(options, fold.Scope(prefixes...))
	}
	return options
}

// start opens a node's store while the traffic goes on. As under a readiness probe, the node then gets writes once it
// is ready.
func (f *fleet) start(n *node) {
	ctx, cancel := f.bounded()
	defer cancel()
	nc, err := fold.Connect(ctx, f.server.URL(), nats.InProcessServer(f.server), f.log.connectionErrors(n.name))
	f.must("Connect of "+n.name, err)

	var db *fold.DB[replica]
	opened := make(chan struct{})
	go func() {
		defer close(opened)
		if db, err = fold.Open(ctx, nc, filepath.Join(f.dir, n.name), f.table.schema(), f.options(n)...); err == nil {
			_ = testkit.Poll(ctx, func() bool { return db.Status().Ready() == nil }) // checked below
		}
	}()
	func() {
		defer func() { // also if a write ends the fleet's week, so that the cleanup closes the node
			<-opened
			if err != nil {
				nc.Close()
				return
			}
			n.nc, n.db = nc, db
		}()
		f.workUntil(opened)
	}()
	f.must("Open of "+n.name, err)
	f.must("Ready of "+n.name, db.Status().Ready())
}

func (n *node) close() error {
	db := n.db
	n.db = nil
	defer n.nc.Close()
	return db.Close()
}

// add starts a node with an empty disk.
func (f *fleet) add() {
	f.added++
	n := &node{name: fmt.Sprint("n", f.added)}
	f.nodes = append(f.nodes, n)
	f.start(n)
}

func (f *fleet) remove(n *node) {
	f.must("Close of "+n.name, n.close())
	f.nodes = slices.DeleteFunc(f.nodes, func(other *node) bool { return other == n })
}

func (f *fleet) restart(n *node) {
	f.must("Close of "+n.name, n.close())
	f.workAbsence()
	f.start(n)
}

// begin starts three nodes and writes the quiet rows. It returns once a limit has evicted those.
func (f *fleet) begin() {
	for range 3 {
		f.add()
	}
	if f.pinned {
		f.put(key{quiet, 0}, 1, 0, 0)
	}
	if !f.onlyHot {
		for id := range quietRows {
			f.put(key{quiet, id}, 100, 0, 0)
		}
	}
	f.awaitEviction()
}

// awaitEviction lets the traffic run until the bucket has none of its present messages, if its limit ever gets there.
func (f *fleet) awaitEviction() {
	if !f.hasMaxAge() && !f.fills {
		f.work(absence, busy)
		return
	}
	last := f.state().LastSeq
	for deadline := time.Now().Add(5 * maxAge); f.state().FirstSeq <= last; f.work(calm, calm) {
		if time.Now().After(deadline) {
			f.must("waiting for an eviction", fmt.Errorf("a bucket that still has revision %d", f.state().FirstSeq))
		}
	}
}

// workUnseen writes while NATS is back, and the nodes have yet to reconnect.
func (f *fleet) workUnseen() {
	if f.doubts == loneRestart { // see kinds
		return
	}
	nodes := f.nodes
	f.nodes = nil
	defer func() { f.nodes = nodes }()
	f.workAbsence()
}

// reconnect waits until the nodes follow the bucket again.
func (f *fleet) reconnect() {
	ctx, cancel := f.bounded()
	defer cancel()
	for _, n := range f.nodes {
		_ = testkit.Poll(ctx, func() bool { return n.db.Status().Ready() == nil }) // checked below
		f.must("Ready of "+n.name, n.db.Status().Ready())
	}
	f.log.endOutage()
}

// missEviction keeps the lone node away until the bucket has evicted an update of one of its rows.
func (f *fleet) missEviction() {
	n := f.nodes[0]
	f.must("Close of "+n.name, n.close())
	f.put(key{quiet, quietRows - 1}, 1000, 0, 0)
	f.awaitEviction()
	f.start(n)
}

// awaitAudit stops the traffic until the lone node owes no audit. One that stayed would count as routine for an hour,
// and only then raise an alert.
func (f *fleet) awaitAudit() {
	const bound = 25 * time.Minute // two intervals between audits, and their jitter
	n := f.nodes[0]
	for deadline := time.Now().Add(bound); n.db.Status().Owed != ""; pass(calm) {
		if time.Now().After(deadline) {
			f.fault("%s owes an audit for %q after %v, want none", n.name, n.db.Status().Owed, bound)
			return
		}
	}
}

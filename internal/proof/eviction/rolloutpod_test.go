package eviction

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/pairs/v1/pairsv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// pod is a node of TestRollouts: one store, the process that has it open, and what the test knows of its past.
type pod struct {
	podKind
	name string
	dir  string
	log  *slog.Logger
	// process is the latest one, which may have stopped.
	process *process
	harm    harm

	// began is when the store's first process started, and base the bucket's last revision then.
	began time.Time
	base  uint64
	// awaits has the areas that had a marker then, and artifact is the revision of the newest artifact, or 0.
	awaits   []string
	artifact uint64
	// firstReady is zero while the store is new.
	firstReady time.Time
	// steadyFrom is when the node has had time to recover from its last fault, and mended when that fault ended.
	steadyFrom, mended time.Time
	// blind has the writes that the node has an excuse to have missed.
	blind map[*version]bool
	// gaps has what it may count as missed. The last one closes at caughtUp, once it has settled the revision owes.
	gaps     []gap
	owes     uint64
	caughtUp time.Time
	// unfilled means that the node became ready without rows that it could not know of.
	unfilled bool
	// lastDoubt is when the node last reported a doubt.
	lastDoubt time.Time

	// These are from the last look. rows has the stamp of each key.
	status  fold.Status
	isReady bool
	isWrong bool
	rows    map[string]string
	// unconfirmed has the keys of the rows that it reports as such.
	unconfirmed []string
}

// process is one run of a node.
type process struct {
	wire *wire
	stop context.CancelFunc
	// opened is closed when Open has returned, and exited when the store is closed again.
	opened, exited chan struct{}
	stopped        bool

	// These are set before opened is closed. A table is nil if the node's program lacks it.
	node  *fold.Node
	items *lifev1fold.ItemReadWriter
	lefts *pairsv1fold.LeftReadWriter
	err   error
}

func hasEnded(c chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func (p *pod) isOpen() bool {
	return !p.process.stopped && hasEnded(p.process.opened) && p.process.err == nil
}

func (p *pod) isNew() bool { return p.firstReady.IsZero() }

// steadySince reports whether the node's wire has been well from that time on, and the node had recovered by then.
func (p *pod) steadySince(t time.Time) bool { return p.harm == unharmed && !p.steadyFrom.After(t) }

// servesSince is like steadySince, but the node must be ready too, and its store must have been so by then.
func (p *pod) servesSince(t time.Time) bool {
	return p.isReady && p.steadySince(t) && !p.firstReady.After(t)
}

// writes reports whether the test may write a key through the node now.
func (p *pod) writes(key string) bool {
	return p.isOpen() && p.mayWrite() && p.follows(areaOf(key)) && areaOf(key) != leftArea
}

// doubts reports whether the node says that it may have missed evicted writes.
func (p *pod) doubts() bool {
	return p.status.Unconfirmed > 0 || strings.Contains(p.status.Owed, "listing")
}

func (p *pod) String() string {
	text := fmt.Sprint(p.name, " ", p.podKind)
	if p.harm != unharmed {
		text += " (" + string(p.harm) + ")"
	}
	if !p.isOpen() {
		return text + " is not open"
	}

	s := p.status
	return fmt.Sprintf("%s has %d rows at revision %d (ready: %t, unconfirmed rows: %d, pending audit: %q, gaps: %v)",
		text, len(p.rows), s.Settled, p.isReady, s.Unconfirmed, s.Owed, p.gaps)
}

// addPod starts a node with a new store.
func (r *rollout) addPod(kind podKind) *pod {
	r.look()
	r.podCount++
	name := fmt.Sprint("n", r.podCount)
	p := &pod{
		podKind: kind, name: name, dir: r.t.TempDir(), log: testkit.Logger(r.t, name),
		began: time.Now(), base: r.ledger.last, steadyFrom: time.Now(), blind: map[*version]bool{},
		gaps: []gap{{upTo: stillOpen}}, owes: r.ledger.last,
	}
	p.artifact, _ = r.newestArtifact(p)
	for _, area := range allAreas {
		if len(r.ledger.marked(area)) > 0 {
			p.awaits = append(p.awaits, area)
		}
	}

	r.pods = append(r.pods, p)
	r.launch(p)
	return p
}

// launch starts a process on a node's store, once the previous one has exited. It does not wait for Open.
func (r *rollout) launch(p *pod) {
	r.note("%s starts: %v", p.name, p.podKind)
	ctx, stop := context.WithCancel(r.ctx)
	previous := p.process
	run := &process{
		wire: &wire{server: r.route, delay: p.latency},
		stop: stop, opened: make(chan struct{}), exited: make(chan struct{}),
	}
	p.process = run
	if r.outage != unharmed {
		r.hurt(p, r.outage)
	}

	// Nodes come back from an outage in any order.
	retry := oneOf(r.dice, 200*time.Millisecond, time.Second, 2*time.Second)
	r.background.Go(func() {
		defer close(run.exited)
		if previous != nil {
			<-previous.exited
		}
		nc := testkit.Value(natstest.Connect(r.server.URL(),
			nats.InProcessServer(run.wire), nats.UserInfo(p.role, ""), nats.RetryOnFailedConnect(true),
			nats.MaxReconnects(-1), nats.CustomReconnectDelay(func(int) time.Duration { return retry })))
		defer nc.Close()

		run.err = run.open(ctx, nc, p, r.options(p))
		close(run.opened)
		select {
		case r.wake <- struct{}{}:
		default:
		}

		<-ctx.Done()
		if run.err == nil {
			if err := run.node.Close(); err != nil {
				r.t.Errorf("Close of %s returns %v, want nil", p.name, err)
			}
		}
	})
}

func (r *rollout) options(p *pod) []fold.Option {
	configure := func(c *fold.Config) {
		c.HTTP.NoSocket = true
		c.Store.Memory = &pebblestore.Memory{Bytes: 4 << 20}
		if r.audits {
			c.Repair.AuditEvery = time.Minute
		}
	}
	options := []fold.Option{fold.Join(p.name, nil), fold.Logger(p.log), nodetest.NoBallast, configure}

	if r.usesArtifacts(p) {
		options = append(options, fold.Artifacts())
	}
	if p.inMemory {
		options = append(options, fold.InMemory())
	}
	if p.isScoped() {
		options = append(options, fold.Scope(p.areas...))
	}
	return options
}

// open runs the program that has the tables of the node's areas.
func (run *process) open(ctx context.Context, nc *nats.Conn, p *pod, options []fold.Option) error {
	options = append(options, fold.KeepEvictedRows())
	if slices.Equal(p.areas, []string{leftArea}) {
		db, err := fold.Open(ctx, nc, p.dir, pairsv1fold.Edge, options...)
		if err == nil {
			run.node, run.lefts = db.Node, &db.Tables.Left
		}
		return err
	}

	if p.follows(leftArea) {
		pairs := new(pairsv1fold.EdgeTables)
		run.lefts = &pairs.Left
		options = append(options, fold.Also(pairsv1fold.Edge, pairs))
	}
	db, err := fold.Open(ctx, nc, p.dir, lifev1fold.Edge, options...)
	if err == nil {
		run.node, run.items = db.Node, &db.Tables.Item
	}
	return err
}

// read returns the stamp of each row that the process serves.
func (run *process) read(ctx context.Context) map[string]string {
	rows := map[string]string{}
	if run.items != nil {
		for row, err := range run.items.List(ctx, lifev1fold.ItemAll()) {
			testkit.Check(err)
			rows[row.Key.String()] = row.Value.GetStamp()
		}
	}
	if run.lefts != nil {
		for row, err := range run.lefts.List(ctx, pairsv1fold.LeftAll()) {
			testkit.Check(err)
			rows[row.Key.String()] = row.Value.GetStamp()
		}
	}
	return rows
}

// readUnconfirmed returns the keys of the rows that the process reports as unconfirmed.
func (run *process) readUnconfirmed(ctx context.Context) (keys []string) {
	for key, err := range run.node.Unconfirmed(ctx) {
		testkit.Check(err)
		keys = append(keys, key)
	}
	return keys
}

// halt ends a node's process, and does not wait for it.
func (p *pod) halt() {
	p.process.stopped, p.isReady = true, false
	p.process.stop()
}

// remove stops a node for good. Its store is lost.
func (r *rollout) remove(p *pod) {
	if slices.Contains(r.pods, p) {
		r.note("%s is removed", p.name)
		r.pods = slices.DeleteFunc(r.pods, func(other *pod) bool { return other == p })
		if p.harm != unharmed {
			p.process.wire.cut()
		}
		p.halt()
	}
}

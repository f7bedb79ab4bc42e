package peers

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/node/base"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime"
)

// Peering describes how a node takes part in passing rows on.
type Peering struct {
	// Asks is true if the fold was built with core.SetHasPeers.
	Asks bool
	// Joins is true if the node is a member of the fleet. It then listens even before it has seen a limit.
	Joins bool
	// Name is the name under which it joins, or "" for that of its host.
	Name    string
	Domains func() Domains
	// Refuse makes Open fail. It returns false if that has returned already.
	Refuse func(error) bool
}

// node is what the tasks of one fold share.
type node struct {
	base.Config
	Peering
	fold     *runtime.Fold
	f        *follower.Follower
	tasks    *task.Group
	supplier *supplier
	// tellDropped calls answerForDropped, unless it has done so before.
	tellDropped func()

	// hasEvicted is true while the node keeps an evicted row, or a marker says that some node does.
	// hasExpired is the same for the rows that outlive their own TTLs.
	hasEvicted, hasExpired atomic.Bool
	// passes counts the passes that have ended, each of which may have brought older rows.
	passes atomic.Uint64
	// announced wakes the filler, and evictedChanged the tasks that read hasEvicted.
	announced, evictedChanged task.Signal
	isAnnounced               atomic.Bool

	// mu orders the changes of the supplier's groups. isAsking is true while the node stays out of them.
	mu       sync.Mutex
	isAsking bool
}

// PassRowsOn adds the tasks with which f gets evicted rows from its peers and gives them its own, until it is closed.
// On a bucket that never evicts, they make three requests at the store's first start, and none later.
func PassRowsOn(c base.Config, p Peering, f *runtime.Fold) {
	c.Logger = cmp.Or(c.Logger, slog.Default())
	n := &node{Config: c, Peering: p, fold: f, f: core.Follower(f), tasks: core.Tasks(f)}
	n.answerRivals()
	n.tellDropped = sync.OnceFunc(n.answerForDropped)
	if len(n.f.DroppedPatterns()) > 0 {
		n.tellDropped()
	}
	if len(n.f.KeptTables()) == 0 {
		return
	}

	n.supplier = &supplier{
		nc: c.JS.Conn(), bucket: c.Bucket, rows: n.f.Store(), scope: n.f.Scope(), kept: n.keptPatterns(),
		dropped: n.f.DroppedPatterns, keeps: n.f.StoresRow, sawTTL: n.f.HasSeenTTL, settle: n.settle,
		mayGetRows: n.f.MayGetKeptRows,
		announced: func() {
			n.isAnnounced.Store(true)
			n.announced.Notify()
		},
	}
	n.supplier.start()
	n.answerAsSurvivor()
	n.answerAsReadyNode()
	n.supplyRows()
	if p.Asks {
		n.fill()
	}
}

func (n *node) keptPatterns() (patterns []string) {
	for _, t := range n.f.KeptTables() {
		patterns = append(patterns, t.Pattern)
	}
	return patterns
}

// markedTables returns what the node reads markers for: its tables that keep evicted rows, and the expired rows of
// those that outlive TTLs.
func (n *node) markedTables() []kept.Table {
	tables := slices.Clone(n.f.KeptTables())
	for _, t := range n.f.KeptTables() {
		if t.OutlivesTTLs {
			tables = append(tables, t.Expired())
		}
	}
	return tables
}

// hasKeptRows reports whether some node keeps evicted or expired rows, as far as this one knows.
func (n *node) hasKeptRows() bool { return n.hasEvicted.Load() || n.hasExpired.Load() }

// flags returns what a command needs to reach the node's bucket.
func (n *node) flags() string { return jsapi.FlagText(jsapi.Prefix(n.JS)) }

// settle is supplier.settle.
func (n *node) settle(ctx context.Context, revision uint64) (settled, unmarkedTo uint64, _ error) {
	defer n.f.SkipWindows(ctx)()
	err := n.f.WaitFor(ctx, revision, func(s *follower.Status) (bool, error) {
		settled, unmarkedTo = s.Settled, s.UnmarkedTo
		return (s.Hydrated || s.Resumed) && settled >= revision && !s.LogChanged(), nil
	})
	if bar := n.fold.Barred(condition.Export); bar != nil && err == nil {
		err = errors.New(bar.Short) // its finding may quote a path or a value
	}
	return settled, unmarkedTo, err
}

const (
	// busyEvery takes the place of base.LookEvery while a condition bars the node.
	busyEvery = 500 * time.Millisecond
	// aloneAfter is the time that peers get to reconnect after an outage.
	aloneAfter = 5 * time.Second
)

// supplyRows adds the task that keeps the supplier in the right groups. Once the node keeps rows, it starts the tasks
// that only such a node needs.
func (n *node) supplyRows() {
	startKeeping := sync.OnceFunc(func() {
		n.markRows()
		if n.Asks {
			n.dropForPeers()
		}
	})
	warnOfRole := sync.OnceFunc(func() {
		n.Logger.Warn("fold: this node can't pass evicted rows on to new nodes", "bucket", n.Bucket,
			"hint", "if no other node does, give its NATS user the role exporter; see `fold permissions --help`")
	})
	hasWarnedOfChoice := false
	check := func(context.Context) (task.Next, error) {
		if n.f.KeepsRows() {
			startKeeping()
		}
		if err := n.f.CheckChoice(); err != nil && !hasWarnedOfChoice && !n.f.Status().AwaitsRows {
			hasWarnedOfChoice = true
			n.Logger.Warn("fold: this node keeps evicted rows, although its program has not chosen to", "why", err)
		}
		isBarred := n.listen(false)
		hasKeptRows := n.hasKeptRows()
		if n.supplier.renew(hasKeptRows) && hasKeptRows {
			warnOfRole()
		}
		if isBarred { // not every condition ends with a signal
			return task.After(busyEvery), nil
		}
		return task.After(base.LookEvery), nil
	}
	n.tasks.Add(task.Task{
		Name: "supply rows", Do: check, Wake: []*task.Signal{&n.tasks.Changed, &n.evictedChanged},
		Finish: n.supplier.stop,
	})
}

// listen moves the supplier to the groups that suit the node now. It reports whether the node is unfit for any.
// isReleased is true if its first load is about to end, so that it is in them when Open returns.
func (n *node) listen(isReleased bool) (isBarred bool) {
	n.mu.Lock()
	defer n.mu.Unlock()

	s, keeps := n.f.Status(), n.f.KeepsRows()
	isReleased = isReleased || (s.Loaded && !s.Hydrated && !s.Resumed && !s.AwaitsRows)
	isBarred = !isReleased && n.fold.Barred(condition.Export) != nil
	var g groups
	if !isBarred && !n.isAsking && (keeps || n.Joins || n.hasLastGood()) {
		var err error
		if g, err = n.supplier.groupsOf(n.f.LogCreated()); err != nil || g.log == 0 { // the fold reports its store
			g = groups{}
		} else {
			g.answersCommands = n.f.KeepsEvictedRows()
		}
	}
	n.supplier.join(g)
	return isBarred
}

func (n *node) hasLastGood() bool {
	found, _ := layout.HasAccepted(n.f.Store()) // the fold reports a store that fails
	return found
}

// withoutListening calls ask while the node is in no group, so that its own question goes to another node.
func (n *node) withoutListening(ask func()) {
	setAsking := func(is bool) {
		n.mu.Lock()
		n.isAsking = is
		n.mu.Unlock()
		n.listen(false)
	}
	setAsking(true)
	defer setAsking(false)
	ask()
}

package peers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/node/base"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file writes a marker before the log evicts a row of the node, and removes one that stands for no row.

var (
	// A node reads the markers every markedEvery while it knows of one, and otherwise every unmarkedEvery.
	markedEvery   = task.Pace{Least: time.Minute, Share: 100 * time.Millisecond}
	unmarkedEvery = task.Pace{Least: 10 * time.Minute, Share: time.Second}
	// fillRest is the least time between two looks at a log with a size limit, which any write may fill.
	fillRest = task.Pace{Least: 10 * time.Millisecond, Share: pace.Poll}
)

const (
	// The pause after a scan is scanShare times as long as it took.
	scanShare = 20
	// A node reads a log that may be nearly full again after it has received this share of the log's limit.
	rereadShare = 16
	// keepsFailing is how many writes of a marker may fail in a row before the node reports it.
	keepsFailing = 3
	// messageOverhead is about what a server counts for a message besides its key and value.
	messageOverhead = 64
)

// marking is the task of markers.
type marking struct {
	*node
	// oldest has the rows that the last check has needed, by their table and prefixes.
	oldest map[string]*oldestRow
	// basis is what must stay the same for those to hold.
	basis markingBasis
	// readAt is the time of the last reading of the log that was seen. The follower had then committed so much.
	readAt         time.Time
	updates, bytes uint64

	// markers are those of the last check. The rows up to the revision ignored get none: they were given up, and the
	// node could not pass them on.
	markers kept.Markers
	ignored uint64

	// leavesRows is true during the last check of a node whose store stays.
	leavesRows bool

	checkAt, restUntil time.Time
	failures           int
	// failure is why the roster lacks a marker for the node's rows, or nil.
	failure error
}

type markingBasis struct {
	log      int64
	passes   uint64
	maxAge   time.Duration
	maxBytes uint64
	repair   any
}

// markRows adds the task.
func (n *node) markRows() {
	m := &marking{node: n}
	n.tasks.Add(task.Task{
		Name: "mark kept rows", Part: failure.Marker, Do: m.run, Finish: m.finish,
		Wake: []*task.Signal{&n.tasks.Changed, &n.tasks.Committed},
	})
}

// finish makes a last check, since the node may be the only one. If a marker's oldest row has been written since the
// check before, its successor would wait for rows that the log has. And if the log evicts a row of the stopped store
// that has no marker yet, its successor would start without that row.
func (m *marking) finish() {
	s := m.f.Status()
	m.leavesRows = !capability.Of(m.f.Store()).InMemory
	needsCheck := m.leavesRows && m.oldest == nil
	for _, row := range m.oldest {
		needsCheck = needsCheck || (row.isAtRisk && !m.isUnchanged(row)) || (!row.isAtRisk && m.leavesRows)
	}
	isCurrent := s.Hydrated && s.WatchErr == nil && !s.LogChanged() && !s.Filling && m.JS.Conn().IsConnected()
	if isCurrent && needsCheck {
		expiryRisk := m.f.TakeExpiryRisk()
		for _, row := range m.oldest {
			row.noteExpiryRisk(expiryRisk)
		}
		ctx, cancel := context.WithTimeout(context.Background(), replyTimeout)
		defer cancel()
		log, now := m.reading(ctx, &s)
		_ = m.check(ctx, log, now) // the marker stays, as after a kill
	}
}

func (m *marking) isUnchanged(row *oldestRow) bool {
	now, found, err := store.RowHeader(m.f.Store(), row.key)
	return err == nil && found && now.Version.Seq() == row.revision
}

func (m *marking) run(ctx context.Context) (task.Next, error) {
	s := m.f.Status()
	if !s.Hydrated || !s.IsWatching() || s.Filling {
		return task.Next{Rest: base.Rest}, task.ErrSkipped
	}
	log, now := m.reading(ctx, &s)
	basis := markingBasis{m.f.LogCreated(), m.passes.Load(), log.Retention.MaxAge, log.MaxBytes, s.Repair}
	if basis != m.basis {
		m.basis, m.oldest, m.checkAt = basis, nil, time.Time{}
	}

	isDue := !time.Now().Before(m.checkAt)
	expiryRisk := m.f.TakeExpiryRisk()
	for _, row := range m.oldest {
		row.noteExpiryRisk(expiryRisk)
		mayScan := !isDue && !row.isAtRisk && time.Now().After(m.restUntil)
		if mayScan && row.mayBeAtRisk(log, now) {
			isDue = m.scan(ctx, row, log, now) != nil || row.isAtRisk
		}
	}
	if isDue {
		m.schedule(m.check(ctx, log, now))
	}
	return m.next(log, now), m.failure
}

// reading returns the log's state and the server's time. It takes a new reading if the log may have filled up.
func (m *marking) reading(ctx context.Context, s *follower.Status) (kv.LogInfo, time.Time) {
	log, at := m.f.Reading()
	updates, bytes := s.Committed()
	newUpdates := updates - m.updates
	newBytes := bytes - m.bytes + newUpdates*messageOverhead
	isMuch := func(got, limit uint64) bool { return limit > 0 && got >= limit/rereadShare }
	hasMoved := isMuch(newBytes, log.MaxBytes) || isMuch(newUpdates, log.MaxMessages)
	if hasMoved && m.awaitsRisk() && kept.MayFill(log, newUpdates, newBytes) {
		_, _ = m.f.ReadLog(ctx) // the watch reports a failing server
		log, at = m.f.Reading()
	}
	if !at.Equal(m.readAt) {
		m.readAt, m.updates, m.bytes = at, updates, bytes
	}
	if log.ServerTime.IsZero() {
		return log, time.Now()
	}
	return log, log.ServerTime.Add(time.Since(at))
}

// awaitsRisk reports whether some row would need a marker once it is at risk.
func (m *marking) awaitsRisk() bool {
	for _, row := range m.oldest {
		if !row.isAtRisk && !row.table.IsExpired {
			return true
		}
	}
	return false
}

func (m *marking) next(log kv.LogInfo, now time.Time) task.Next {
	wait := min(time.Until(m.checkAt), base.LookEvery) // a new reading sends no signal
	for _, row := range m.oldest {
		if begins, ages := row.riskBegins(log); ages && !row.isAtRisk {
			wait = min(wait, max(begins.Sub(now), time.Until(m.restUntil)))
		}
	}
	wait = max(wait, fillRest.Least)
	if eviction.Of(log.Retention).BySize() && m.awaitsRisk() {
		return task.Next{At: time.Now().Add(wait), Rest: m.tasks.Stretch(fillRest)}
	}
	return task.Next{At: time.Now().Add(wait), Rest: min(wait, time.Second)}
}

// unmarkedError means that the node keeps rows which no marker stands for.
type unmarkedError struct {
	cause error
	hint  string
}

func (e *unmarkedError) Error() string {
	const text = "can't record that this node keeps evicted rows, so if all nodes are lost, new ones start without them"
	return fmt.Sprintf("%s: %v", text, e.cause)
}

func (e *unmarkedError) Unwrap() error { return e.cause }

// Hint returns advice for the operator.
func (e *unmarkedError) Hint() string { return e.hint }

var errNoRoster = errors.New("the mirror's origin has no roster")

// schedule sets the time of the next check, and the task's failure, from the result of one.
func (m *marking) schedule(err error) {
	pause := m.tasks.Stretch(unmarkedEvery)
	if m.hasKeptRows() {
		pause = m.tasks.Stretch(markedEvery)
	}

	unmarked, hasRemedy := errors.AsType[*unmarkedError](err)
	switch {
	case err == nil:
		m.failures, m.failure = 0, nil
	case hasRemedy && (isOutOfReach(err) || errors.Is(err, errNoRoster)):
		pause, m.failure = max(pause, task.DeniedRetry), unmarked
	case isOutOfReach(err):
		pause = max(pause, task.DeniedPause)
	default: // usually another node has just written the marker
		pause = backoff.Double(m.tasks.Stretch(task.Pace{Least: base.Rest, Share: pace.Poll}), m.failures, pause)
		if m.failures++; m.failures > keepsFailing && hasRemedy {
			m.failure = unmarked
		}
	}
	m.checkAt = time.Now().Add(pace.Jitter(pause))
}

// check reads the markers, and writes and removes what the node's rows call for.
func (m *marking) check(ctx context.Context, log kv.LogInfo, now time.Time) error {
	r, err := m.readMarkers(ctx, log)
	if err != nil {
		return err
	}
	own, err := m.supplier.readOffer()
	if err != nil {
		return err
	}

	var ignored uint64
	if m.supplier.isDenied() {
		ignored = r.GivenUp
	}
	isGone := func(earlier kept.Marker) bool { return r.Records[kept.MarkerKey(r.log, earlier)].Revision == 0 }
	if ignored != m.ignored || r.GivenUp != m.markers.GivenUp || slices.ContainsFunc(m.markers.All, isGone) {
		m.oldest = nil // the scans have left out other rows than they would now
	}
	m.markers, m.ignored = r.Markers, ignored
	r.setAside(func(marker kept.Marker) bool { return marker.YieldsTo(own.Prefixes, own.Missed) })

	c := &markerCheck{marking: m, roster: r, log: log, now: now, own: own, needed: map[string]*oldestRow{}}
	for _, t := range m.markedTables() {
		if (t.IsExpired && log.Markers.MessageTTL) || (!t.IsExpired && m.f.KeepsEvictedRows()) {
			err = errors.Join(err, c.writeMissing(ctx, t), c.revise(ctx, t), c.removePending(ctx, t))
		}
	}
	m.hasExpired.Store(c.hasExpired)
	m.oldest = c.needed
	if c.hasEvicted {
		m.f.ExpectEviction()
	}
	if m.hasEvicted.Swap(c.hasEvicted) != c.hasEvicted {
		m.evictedChanged.Notify()
	}
	return err
}

// markerCheck is the state of one check.
type markerCheck struct {
	*marking
	roster roster
	log    kv.LogInfo
	now    time.Time
	own    kept.Offer
	// needed becomes marking.oldest, and hasEvicted and hasExpired those of the node.
	needed                 map[string]*oldestRow
	hasEvicted, hasExpired bool
}

// noteKept records that some node keeps rows of a table which the log lacks, or soon will.
func (c *markerCheck) noteKept(t kept.Table) {
	c.hasExpired, c.hasEvicted = c.hasExpired || t.IsExpired, c.hasEvicted || !t.IsExpired
}

// write adds a marker, and creates the roster for it if necessary. An *unmarkedError has the remedy for a failure.
func (c *markerCheck) write(ctx context.Context, marker kept.Marker, due int64) error {
	const giveRole = "give this node's NATS user the role node; see `fold permissions --help`"
	sides := cmp.Or(c.roster.Set, sidebucket.Of(c.JS, c.Bucket, natsperm.Request))
	switch {
	case c.roster.IsDenied && c.log.Mirror && !c.log.Connected: // the marker may stand, and the node reports the link
		return nats.ErrNoResponders
	case c.roster.IsDenied:
		return &unmarkedError{nats.ErrPermissionViolation, giveRole}
	case c.roster.IsMissing && c.log.Mirror: // the roster belongs to the origin
		return &unmarkedError{errNoRoster, sides.CreateHint(sidebucket.Roster)}
	case c.roster.IsMissing:
		if _, err := sides.Ensure(ctx, sidebucket.Roster); err != nil {
			return &unmarkedError{err, cmp.Or(failure.Hint(err), sides.CreateHint(sidebucket.Roster))}
		}
		c.roster.IsMissing = false
	}

	switch err := c.roster.write(ctx, marker, due); {
	case isOutOfReach(err):
		return &unmarkedError{err, giveRole}
	case err != nil:
		return &unmarkedError{err, failure.Hint(err)}
	}
	return nil
}

func (c *markerCheck) writeMissing(ctx context.Context, t kept.Table) error {
	for _, prefixes := range chunksOf(c.roster.Unmarked(t, c.own.Prefixes, c.own.Missed, c.ignored)) {
		row, err := c.oldestOf(ctx, t, prefixes)
		if err != nil {
			return err
		}
		oldest, due := row.revision, int64(0)
		if row.isAtRisk {
			c.noteKept(t)
		} else if oldest, due = row.pending(c.log); due == 0 || !c.leavesRows {
			continue
		}

		marker := kept.NewMarker(t, prefixes, oldest, c.own.Missed)
		if marker.Oldest <= c.roster.GivenUp {
			marker.Despite = c.roster.GivenUp
		}
		if err := c.write(ctx, marker, due); err != nil {
			return err
		}
	}
	return nil
}

// removePending removes the markers that stopped nodes have left for rows which this node has, since they are still in
// the log, and those that yield to it. It writes its own when that is due, or when it stops.
func (c *markerCheck) removePending(ctx context.Context, t kept.Table) (err error) {
	for _, marker := range c.roster.pending {
		isReplaced := marker.IsWithin(c.own.Prefixes) || marker.YieldsTo(c.own.Prefixes, c.own.Missed)
		if marker.Table == t.MarkerName() && isReplaced {
			err = errors.Join(err, c.roster.remove(ctx, marker))
		}
	}
	return err
}

// revise removes the markers that stand for no row, and raises those whose oldest row has been written again.
func (c *markerCheck) revise(ctx context.Context, t kept.Table) error {
	for _, marker := range c.roster.Standing(t, c.own.Prefixes) {
		if !marker.MayBeEndedBy(c.own.Prefixes, c.own.Missed) || marker.Oldest <= c.ignored {
			c.noteKept(t)
			continue
		}

		row, err := c.oldestOf(ctx, t, marker.Prefixes)
		if err == nil && !row.isAtRisk {
			err = c.lookUp(ctx, row)
		}
		if row.isAtRisk {
			c.noteKept(t)
		}
		switch {
		case err != nil:
		case !row.isAtRisk:
			err = c.roster.remove(ctx, marker)
		case row.revision > marker.Oldest: // otherwise the overwrite would look like that row's eviction
			marker.Oldest = row.revision
			err = c.roster.write(ctx, marker, 0)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// lookUp sets isAtRisk if the log lacks the row. Its state does not show that behind a message that never expires. If
// it has the oldest row, it has all.
func (c *markerCheck) lookUp(ctx context.Context, row *oldestRow) error {
	log := capability.OfBucket(c.Log).Reader
	if row.key == "" || log == nil {
		return nil
	}
	last, err := log.Entry(ctx, row.key)
	if errors.Is(err, kv.ErrKeyNotFound) || (err == nil && last.Op == kv.OpAgedOut) {
		row.isAtRisk, err = true, nil
	}
	return err
}

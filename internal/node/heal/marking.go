package heal

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file writes a marker before the log evicts a row of the node, and removes one that stands for no row.
//
// A store has no index by age, so a scan finds a table's oldest row. Rows only get newer, so there is no need for
// another before that row is at risk. And there is none at all while a marker stands, and the row is still there.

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
	// messageOverhead is about what a server counts for a message besides its key and value.
	messageOverhead = 64
)

// oldestRow is the oldest row of a table under some prefixes, at the last scan.
type oldestRow struct {
	table    kept.Table
	prefixes []string
	// key is "" if there was none. Any later row has at least that revision and time then.
	key      string
	revision uint64
	written  int64
	// isAtRisk is true if the log had evicted the row, or was about to.
	isAtRisk bool
}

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

	checkAt, restUntil time.Time
	failures           int
	warn               sync.Once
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
		Name: "mark kept rows", Do: m.run, Wake: []*task.Signal{&n.tasks.Changed, &n.tasks.Committed}, Finish: m.finish,
	})
}

// finish makes a last check if a marker's oldest row has been written since the one before. The node may be the only
// one, and its successor would wait for rows that the log has.
func (m *marking) finish() {
	s := m.f.Status()
	isOutdated := func(row *oldestRow) bool { return row.isAtRisk && !m.isUnchanged(row) }
	isCurrent := s.WatchErr == nil && !s.LogChanged() && !s.Filling && m.JS.Conn().IsConnected()
	if isCurrent && slices.ContainsFunc(slices.Collect(maps.Values(m.oldest)), isOutdated) {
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
		return task.Next{Rest: roleRest}, nil
	}
	log, now := m.reading(ctx, &s)
	basis := markingBasis{m.f.LogCreated(), m.passes.Load(), log.Retention.MaxAge, log.MaxBytes, s.Repair}
	if basis != m.basis {
		m.basis, m.oldest, m.checkAt = basis, nil, time.Time{}
	}

	isDue := !time.Now().Before(m.checkAt)
	for _, row := range m.oldest {
		mayScan := !isDue && !row.isAtRisk && time.Now().After(m.restUntil)
		if mayScan && kept.AtRisk(row.revision, row.written, log, now) {
			isDue = m.scan(ctx, row, log, now) != nil || row.isAtRisk
		}
	}
	if isDue {
		m.schedule(m.check(ctx, log, now))
	}
	return m.next(log, now), nil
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
		if !row.isAtRisk {
			return true
		}
	}
	return false
}

func (m *marking) next(log kv.LogInfo, now time.Time) task.Next {
	wait := min(time.Until(m.checkAt), listenEvery) // a new reading sends no signal
	for _, row := range m.oldest {
		if begins, ages := kept.RiskBegins(row.written, log); ages && !row.isAtRisk {
			wait = min(wait, max(begins.Sub(now), time.Until(m.restUntil)))
		}
	}
	wait = max(wait, fillRest.Least)
	if eviction.Of(log.Retention).BySize() && m.awaitsRisk() {
		return task.Next{At: time.Now().Add(wait), Rest: m.tasks.Stretch(fillRest)}
	}
	return task.Next{At: time.Now().Add(wait), Rest: min(wait, time.Second)}
}

// errNoRoster makes a node look again soon, since it may be about to create the roster.
var errNoRoster = errors.New("there is no roster")

// schedule sets the time of the next check from the result of one.
func (m *marking) schedule(err error) {
	pause := m.tasks.Stretch(unmarkedEvery)
	if m.hasEvicted.Load() {
		pause = m.tasks.Stretch(markedEvery)
	}

	switch {
	case err == nil, errors.Is(err, errNoRoster) && !m.Joins:
		m.failures = 0
	case isOutOfReach(err):
		pause = max(pause, task.DeniedPause)
	default: // usually another node has just written the marker
		pause = backoff.Double(m.tasks.Stretch(task.Pace{Least: roleRest, Share: pace.Poll}), m.failures, pause)
		if m.failures++; m.failures > 2*keepsFailing {
			m.warn.Do(func() {
				const text = "fold: can't record that this node keeps evicted rows, so a new node may not wait for them"
				m.Logger.Warn(text, "bucket", m.Bucket, "err", err, "hint", failure.Hint(err))
			})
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
	isGone := func(earlier kept.Marker) bool { return r.records[markerKey(r.log, earlier)].Revision == 0 }
	if ignored != m.ignored || r.GivenUp != m.markers.GivenUp || slices.ContainsFunc(m.markers.All, isGone) {
		m.oldest = nil // the scans have left out other rows than they would now
	}
	m.markers, m.ignored = r.Markers, ignored

	c := &markerCheck{marking: m, roster: r, log: log, now: now, own: own, needed: map[string]*oldestRow{}}
	for _, t := range m.f.KeptTables() {
		err = errors.Join(err, c.writeMissing(ctx, t), c.revise(ctx, t))
	}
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
	// needed becomes marking.oldest, and hasEvicted that of the node.
	needed     map[string]*oldestRow
	hasEvicted bool
}

func (c *markerCheck) writeMissing(ctx context.Context, t kept.Table) error {
	for _, prefixes := range chunksOf(c.roster.Unmarked(t, c.own.Prefixes, c.own.Missed, c.ignored)) {
		row, err := c.oldestOf(ctx, t, prefixes)
		if err != nil {
			return err
		}
		if !row.isAtRisk {
			continue
		}

		c.hasEvicted = true
		switch {
		case c.roster.isDenied:
			return nats.ErrPermissionViolation
		case c.roster.set == nil:
			return errNoRoster
		}
		marker := kept.NewMarker(t, prefixes, row.revision, c.own.Missed)
		if marker.Oldest <= c.roster.GivenUp {
			marker.Despite = c.roster.GivenUp
		}
		if err := c.roster.write(ctx, marker); err != nil {
			return err
		}
	}
	return nil
}

// revise removes the markers that stand for no row, and raises those whose oldest row has been written again.
func (c *markerCheck) revise(ctx context.Context, t kept.Table) error {
	for _, marker := range c.roster.Standing(t, c.own.Prefixes) {
		if !marker.MayBeEndedBy(c.own.Prefixes, c.own.Missed) || marker.Oldest <= c.ignored {
			c.hasEvicted = true
			continue
		}

		row, err := c.oldestOf(ctx, t, marker.Prefixes)
		if err == nil && !row.isAtRisk {
			err = c.lookUp(ctx, row)
		}
		c.hasEvicted = c.hasEvicted || row.isAtRisk
		switch {
		case err != nil:
		case !row.isAtRisk:
			err = c.roster.remove(ctx, marker)
		case row.revision > marker.Oldest: // otherwise the overwrite would look like that row's eviction
			marker.Oldest = row.revision
			err = c.roster.write(ctx, marker)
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

// oldestOf returns the oldest row under some prefixes. It scans only if the last result may no longer hold.
func (c *markerCheck) oldestOf(ctx context.Context, t kept.Table, prefixes []string) (*oldestRow, error) {
	name := t.Pattern + " " + strings.Join(prefixes, ",")
	row, isKnown := c.oldest[name]
	if !isKnown {
		row = &oldestRow{table: t, prefixes: prefixes}
	}
	c.needed[name] = row

	holds := isKnown && !row.isAtRisk && !kept.AtRisk(row.revision, row.written, c.log, c.now)
	if isKnown && row.key != "" {
		isMarkedElsewhere := c.markers.Within(t, prefixes).StandFor(row.key, row.revision)
		holds = (holds || row.isAtRisk) && c.isUnchanged(row) && !isMarkedElsewhere
	}
	if holds {
		return row, nil
	}
	return row, c.scan(ctx, row, c.log, c.now)
}

// scan finds the oldest row again. It leaves out those that are ignored, that a narrower marker stands for, or that end
// with a TTL of their own.
func (m *marking) scan(ctx context.Context, row *oldestRow, log kv.LogInfo, now time.Time) (err error) {
	// A row that the node has yet to overwrite would look evicted. If so, a later check removes its marker.
	within, cancel := context.WithTimeout(ctx, catchUpWait)
	defer cancel()
	_ = m.f.WaitSettled(within, log.Last)

	began := time.Now()
	snap, err := m.f.Store().Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, snap.Close()) }()

	policy, narrower := eviction.Of(log.Retention), m.markers.Within(row.table, row.prefixes)
	found := oldestRow{table: row.table, prefixes: row.prefixes, revision: math.MaxUint64}
	visit := func(storeKey, raw []byte) (bool, error) {
		r, err := store.ParseRecord(raw)
		revision := max(r.Version.Seq(), 1)
		if err != nil || revision >= found.revision || revision <= m.ignored {
			return true, err
		}
		key := store.NATSKey(storeKey)
		ttl, err := store.TTLOf(snap, key, r.Version.Seq())
		isKept := row.table.Owns(key) && !policy.EndedByTTL(ttl, now.Sub(time.Unix(0, r.UnixNano)))
		if isKept && !narrower.StandFor(key, revision) {
			found.key, found.revision, found.written = key, revision, r.UnixNano
		}
		return true, err
	}
	for _, prefix := range row.prefixes {
		if err := kept.EachRecord(ctx, snap, prefix, "", visit); err != nil {
			return err
		}
	}

	if found.key == "" {
		found.revision, found.written = snap.Cursor().Revision()+1, now.UnixNano()
	} else {
		found.isAtRisk = found.revision < log.First || kept.AtRisk(found.revision, found.written, log, now)
	}
	*row, m.restUntil = found, time.Now().Add(scanShare*time.Since(began))
	return nil
}

package sessions

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	// While its fold changes, a session compares its rows with the fold's every compareEvery, or every compareShare for each row.
	compareEvery, compareShare = 500 * time.Millisecond, time.Millisecond
	// A fold that is behind for longer than maxLag shows nothing about the rows.
	maxLag = 2 * time.Second
	// The rows that the fold does not show are read from the server once in a TTL, but at least every maxPollPause.
	maxPollPause = 30 * time.Second
	// Up to fewRows of them are read each time. For more, all nodes together send pollRate reads a second.
	fewRows, pollRate = 2, 500
	// One of the other rows is read in every sampleEvery'th poll, since a fold misses a removal that left no marker.
	sampleEvery = 4
	// A session warns of rows that were written without it at most once in ownerlessPause.
	ownerlessPause = time.Hour
)

// Local is the fold of a session's node. Its methods don't wait.
type Local interface {
	// Cursor returns the revision that it has applied. current is false if it does not follow the bucket, or has been behind for
	// longer than lag.
	Cursor(lag time.Duration) (revision uint64, current bool)
	// Version returns the version of its row, which is unknown if there is none. ok is false if it can't tell, as outside its scope.
	Version(key string) (v kv.Version, ok bool)
	// Barred returns why the node may not do a duty, or nil.
	Barred(ctx context.Context, duty condition.Duty) error
}

// barred is Local.Barred, if the tables have a fold.
func (t *Tables) barred(ctx context.Context, duty condition.Duty) error {
	if t.Local == nil {
		return nil
	}
	return t.Local.Barred(ctx, duty)
}

// checker finds the rows that a session has lost while its ID lives. The fold only selects rows to read; the server decides.
type checker struct {
	session *Session
	// confirmed has the rows that the server has as the session expects, although the fold differs.
	confirmed map[string]difference
	nextPoll  time.Time
	polls     int
	// queue has the keys that are left of a pass over the rows that the fold does not show. passBegan is the bucket's state before it.
	queue     []string
	passBegan logState
}

type difference struct{ session, fold kv.Version }

// logState changes with each write and each removal.
type logState struct{ last, messages uint64 }

// checkRows adds the task that checks the rows.
func (s *Session) checkRows() (stop func()) {
	c, g := &checker{session: s}, s.tables.Tasks
	return g.Add(task.Task{
		Name: "check owned rows", Do: c.attempt, Delay: pace.Jitter(compareEvery), Wake: []*task.Signal{&g.Committed, &g.Changed},
	})
}

// attempt checks the rows. If that leaves no question open, only a change of the fold or the next poll leads to another.
func (c *checker) attempt(ctx context.Context) (task.Next, error) {
	s := c.session
	rows, settled := s.rowsToCheck()
	next := task.Next{Rest: pace.Jitter(pace.Interval(compareEvery, compareShare, len(rows)))}
	switch {
	case s.Context().Err() != nil:
		settled = false
	case len(rows) == 0:
		next.At = time.Now().Add(min(s.ttl, maxPollPause))
	default:
		settled = c.check(ctx, rows) && settled
		next.At = c.nextPoll
	}
	if !settled {
		next.At = time.Now()
	}
	return next, nil
}

// rowsToCheck returns the rows that can be checked now. all is false if there are others, or a write is under way.
func (s *Session) rowsToCheck() (rows map[string]row, all bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	rows, all = map[string]row{}, len(s.writing) == 0
	for key, r := range s.rows {
		if s.checks(r) {
			rows[key] = r
		} else if r.state != rowHeld {
			all = false
		}
	}
	return rows, all
}

// checks is false for a row that the running call of register may be about to write. The caller must hold mu.
func (s *Session) checks(r row) bool {
	return r.state != rowUnsure && r.state != rowHeld && (s.call == nil || r.during == s.call)
}

// check reports whether the fold and the server have what the session expects.
func (c *checker) check(ctx context.Context, rows map[string]row) (agree bool) {
	s := c.session
	ctx, cancel := context.WithTimeout(ctx, s.ttl)
	defer cancel()
	differing, hidden := c.compare(rows)
	toRead := map[string]row{}
	for _, key := range slices.AppendSeq(c.poll(ctx, rows, hidden), maps.Keys(differing)) {
		if r, ok := rows[key]; ok {
			toRead[key] = r
		}
	}
	var mu sync.Mutex
	var found []finding
	err := each(ctx, toRead, func(ctx context.Context, key string, r row) error {
		e, err := read(ctx, s.tables.Bucket, key)
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		if e.Version != r.seen {
			found = append(found, finding{key: key, before: r, version: e.Version, exists: e.Op == kv.OpPut, owner: s.tables.OwnerOf(&e.Update)})
		} else if d, ok := differing[key]; ok {
			c.confirmed[key] = d
		}
		return nil
	})
	if complete := s.applyFindings(found); !complete || err != nil {
		c.passBegan = logState{}
	}
	if err != nil { // the fold and the heartbeats report an outage
		s.noteMissing(err)
		elect.Sleep(ctx, maxPollPause)
	}
	return err == nil && len(found) == 0
}

// compare returns the rows that the fold has in another version or not at all, and those that it does not show.
func (c *checker) compare(rows map[string]row) (differing map[string]difference, hidden []string) {
	local, confirmed := c.session.tables.Local, c.confirmed
	differing, c.confirmed = map[string]difference{}, map[string]difference{}
	cursor, current := local.Cursor(maxLag)
	for key, r := range rows {
		version, ok := local.Version(key)
		d := difference{r.seen, version}
		switch {
		case !ok || !current:
			hidden = append(hidden, key)
		case cursor < r.seen.Seq() || version == r.seen:
		case confirmed[key] == d:
			c.confirmed[key] = d
		default:
			differing[key] = d
		}
	}
	return differing, hidden
}

// poll returns the keys that are due to be read, whatever the fold has.
func (c *checker) poll(ctx context.Context, rows map[string]row, hidden []string) (keys []string) {
	if time.Now().Before(c.nextPoll) {
		return nil
	}
	pause := min(c.session.ttl, maxPollPause)
	c.nextPoll = time.Now().Add(pace.Jitter(pause))
	c.polls++
	if c.polls%sampleEvery == 0 {
		for key := range rows { // in random order
			keys = append(keys, key)
			break
		}
	}
	if len(hidden) <= fewRows {
		c.queue, c.passBegan = nil, logState{}
		return append(keys, hidden...)
	}
	info, err := c.session.tables.Bucket.Info(ctx)
	if err != nil {
		c.session.noteMissing(err)
		return nil
	}
	if now := (logState{info.Last, info.Messages}); len(c.queue) == 0 && now != c.passBegan {
		c.queue, c.passBegan = hidden, now
	}
	share := pollRate * int(pause/time.Second) / max(info.Consumers, 10) // the few nodes of a small fleet don't need it all
	share /= max(int(c.session.tables.sessions.Load()), 1)
	n := min(max(share, fewRows), len(c.queue))
	keys, c.queue = append(keys, c.queue[:n]...), c.queue[n:]
	return keys
}

// finding is a key that the server has in another version than the session's record before.
type finding struct {
	key     string
	before  row
	version kv.Version
	exists  bool
	owner   string
}

// outdated reports whether the read may be older than the record, as on a mirror.
func (f *finding) outdated() bool {
	if f.version.IsUnknown() {
		return time.Since(f.before.seenAt) < maxLag
	}
	return f.version.Seq() < f.before.seen.Seq()
}

// rowLosses sums up the findings of a check.
type rowLosses struct {
	// missing rows were the session's. free ones were another's, and are gone. taken ones have become another's.
	missing, free, taken int
	// created is the key of a missing or taken row that the session had created, or "".
	created string
	// ownerless is the key of a taken row that no session owns now, or "".
	ownerless string
}

// applyFindings records the findings and acts on them. complete is false if some had to be ignored.
func (s *Session) applyFindings(found []finding) (complete bool) {
	var l rowLosses
	complete = true
	s.mu.Lock()
	for _, f := range found {
		if s.rows[f.key] != f.before || s.writing[f.key] > 0 || !s.checks(f.before) || !s.sameLog() || f.outdated() {
			complete = false
			continue
		}
		s.applyFinding(f, &l)
	}
	running := s.call
	s.mu.Unlock()
	if l.missing > 0 {
		s.tables.Log.Warn("fold: a live session has lost rows", "session", s.ID(), "rows", l.missing, "registers_again", s.register != nil)
	}
	if l.taken > 0 {
		s.tables.Log.Info("fold: another writer has taken over rows of a session", "session", s.ID(), "rows", l.taken)
	}
	if l.ownerless != "" {
		s.warnOwnerless(l.ownerless)
	}
	if l.created != "" {
		s.hold.restart(fmt.Errorf("%w: its row %q was deleted or overwritten", ErrNotHeld, l.created))
	}
	// A row that another has taken is no reason to write, or two live owners would take it from each other for ever.
	if l.missing > 0 || l.free > 0 || l.created != "" && s.started {
		if running != nil { // it may not return before that
			running.cancel(errRegistersAgain)
		}
		signal(s.again)
	}
	return complete
}

// warnOwnerless reports that a writer without a session has overwritten a row of the session. No cleaner deletes such a row.
func (s *Session) warnOwnerless(key string) {
	s.mu.Lock()
	due := time.Since(s.warnedOwnerless) >= ownerlessPause
	if due {
		s.warnedOwnerless = time.Now()
	}
	s.mu.Unlock()
	if due {
		s.tables.Log.Warn("fold: a row of a session was overwritten without the session, so it stays when the session ends",
			"session", s.ID(), "key", key, "hint", "write the row through db.With(session); if its process has ended, delete the row")
	}
}

// applyFinding updates the record of one key, and adds to l. The caller must hold mu.
func (s *Session) applyFinding(f finding, l *rowLosses) {
	r := f.before
	r.seen, r.seenAt = f.version, time.Now()
	switch {
	case !f.exists && !r.expires.IsZero() && !time.Now().Before(r.expires): // the hold has the expiry of a created row
		s.drop(f.key)
		return
	case f.owner == s.currentID():
		r.state = rowOwned
	case !f.exists || slices.Contains(s.ids, f.owner): // a cleaner will delete a late write of an earlier ID
		if r.state == rowOwned {
			l.missing++
		} else {
			l.free++
		}
		r.state = rowUnsure
	case r.state == rowOwned:
		l.taken++
		r.state = rowTaken
		if !IsSession(f.owner) {
			l.ownerless = f.key
		}
	}
	if r.created && r.state != rowOwned {
		l.created, r.created = f.key, false
		s.hold.setExpiry(f.key, time.Time{})
	}
	if f.exists {
		s.rows[f.key] = r
	} else {
		s.drop(f.key)
	}
}

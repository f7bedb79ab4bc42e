// Package churn tells an accident to a table from its ordinary traffic.
//
// A count of changes can't do that: a table of jobs, tokens or counters replaces all its rows again and again. But
// steady traffic replaces values at the pace at which they age. If it replaces a tenth of a table in a minute, those
// values are ten minutes old. An accident replaces many values that have stood for much longer. So a [Watch] weighs
// the share of a table that has changed by the age of the old values. The store has those ages, so a node that has just
// started needs no time to learn.
//
// Two accidents hit only young values, and have rules of their own: the wipe of a busy table, and the first burst in a
// new bucket, as when somebody tries the alerts out.
package churn

import (
	"hash/maphash"
	"maps"
	"sync"
	"time"
)

const (
	// minRows is the fewest rows of a mass change.
	minRows = 20
	// young is the age below which a row may be part of a table's ordinary turnover, whatever else is known.
	young = 15 * time.Minute
	// longestPeriod is that of an hourly job that runs late. What a slower job does is not taken for a routine.
	longestPeriod = 70 * time.Minute
	// A write that keeps a value, such as that of a status, overwrites its time. If that may have happened before the
	// start, a value that then outlasts longestPeriod has presumedAge.
	presumedAge = 6 * time.Hour
	// busyAfter is the number of changes from which the overwrites of a row are its routine, also after a night's rest.
	busyAfter = 10
	// A Watch remembers a removed row and the table's size for shortMemory. Other rows outlast a long weekend.
	shortMemory, longMemory = 2 * time.Hour, 4 * 24 * time.Hour
	// maxSample is the number of rows above which a Watch halves the share of the keys that it follows.
	maxSample = 2048
)

// Config describes a table.
type Config struct {
	// DeletesAt sets the limit: losing this many rows within a minute counts as a mass delete.
	DeletesAt uint64
	// Owned is true if sessions own the rows. One node that stops may take half of those with it.
	Owned bool
	// Noted is true if the Watch gets each update, through Note. Otherwise it knows only how the table's size changes.
	Noted bool
}

// Watch follows one table. It is safe for concurrent use.
type Watch struct {
	cfg     Config
	started time.Time
	seed    maphash.Seed

	mu     sync.Mutex
	size   int64          // the table's rows, or -1 if they are not counted
	rows   map[uint64]row // those written lately, by the hash of the key
	halved int            // it follows the keys whose hashes begin with that many zero bits
	first  update         // the first that Note has got
	latest latest
	burst  firstBurst
	slots  []slot // of the commits within shortMemory
	report Report

	forgotAt, deletedAt time.Time

	// From the first Note of a commit until Committed, size and slots lag behind rows.
	committing bool
	lostSoFar  uint64 // the most rows that a verdict has found lost in that time
}

// update is the place of an update in the bucket.
type update struct {
	at       int64
	revision uint64
}

// latest describes the changes that Note has got last.
type latest struct {
	at       int64 // the server's time of the newest
	noted    time.Time
	revision uint64
	unjudged int   // changes of the sample since it was last judged
	firstAt  int64 // the server's time of the first of those
}

// row is what is known of a key. Times are the server's, in nanoseconds.
type row struct {
	born, since int64 // when the row, and its present value, were first known to be there
	touched     int64
	gone        bool
	presumed    bool // the value may be far older than since

	// The change that has replaced the oldest value within an hour, if changes is not 0.
	at                int64
	age               time.Duration
	removed, unmarked bool
	author            string

	changes   uint32
	changedAt int64  // the time of the latest change
	revision  uint64 // of the latest update
}

// New returns a Watch that starts now.
func New(cfg Config) *Watch {
	return &Watch{cfg: cfg, started: time.Now(), seed: maphash.MakeSeed(), size: -1}
}

// Update describes a put or a delete of an existing row.
type Update struct {
	Key, Author string
	Revision    uint64
	// At and Written say when the server stored the update and the old value. An At of 0 means the current time.
	At, Written int64
	// SeenUntil is the time after which the fold may have missed writes of the key, or 0 if it has missed none.
	SeenUntil int64
	// Unmarked is true if an audit or a repair has found the row missing.
	Removed, Unmarked bool
	// Rows counts the table's rows before the update's commit, or is -1 if they are not counted.
	Rows int64
}

// Note notes an update, whose commit must be passed to Committed. It calls differs only for a put of a key that it
// follows. That reports whether the put changes more than a status.
func (w *Watch) Note(u Update, differs func() bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.committing, w.size = true, u.Rows
	hash := maphash.String(w.seed, u.Key)
	if !w.follows(hash) {
		return
	}
	if u.At == 0 {
		u.At = time.Now().UnixNano()
	}
	if w.first.at == 0 {
		w.first = update{u.At, u.Revision}
	}
	r, known := w.rows[hash]
	if known && u.Revision != 0 && r.revision == u.Revision { // a failed commit is repeated
		return
	}
	if !known || r.gone {
		// An old row that is put back is as old as before. So a wrong prune is found when it runs again.
		if putBack := r.gone && r.age >= unusualInAMinute && r.changes < busyAfter; !putBack {
			r.born = u.Written
		}
		r.since, r.presumed, r.gone = u.Written, false, false
	}
	switch {
	case u.Removed || differs():
		w.advance(u)
		r.change(u)
	case !known:
		r.presumed = u.Written <= w.started.UnixNano()
	}
	r.touched, r.revision = u.At, u.Revision
	w.keep(hash, r)
}

// advance moves the end of the windows to a change. A fold that catches up gets hours of changes at once, so it first
// judges those that are about to leave the window of a minute.
func (w *Watch) advance(u Update) {
	l := &w.latest
	if l.unjudged >= minRows && time.Duration(u.At-l.firstAt) > time.Minute/2 {
		w.judge(time.Now())
	}
	if l.unjudged == 0 {
		l.firstAt = u.At
	}
	l.at, l.noted, l.revision = max(l.at, u.At), time.Now(), max(l.revision, u.Revision)
	l.unjudged++
}

func (r *row) change(u Update) {
	if r.changes < busyAfter && time.Duration(u.At-r.changedAt) > unusualInAnHour { // daily edits don't add up
		r.changes = min(r.changes, 1)
	}
	age := r.ageAt(u)
	if r.changes == 0 || age >= r.age || time.Duration(u.At-r.at) > time.Hour {
		r.at, r.age, r.removed, r.unmarked = u.At, age, u.Removed, u.Unmarked
		r.author = u.Author
	}
	r.since, r.presumed, r.gone, r.changedAt = u.At, false, u.Removed, u.At
	r.changes++
}

// ageAt returns how long the row that u removes, or the value that it replaces, is known to have stood.
func (r *row) ageAt(u Update) time.Duration {
	from, until := r.since, u.At
	switch {
	case u.Removed:
		from = r.born
	case r.changes >= busyAfter:
		return 0
	case u.SeenUntil != 0:
		until = min(until, u.SeenUntil)
	}
	age := time.Duration(max(until-from, 0))
	if r.presumed && age > longestPeriod {
		return max(age, presumedAge)
	}
	return age
}

func (w *Watch) follows(hash uint64) bool { return hash>>(64-w.halved) == 0 }

func (w *Watch) keep(hash uint64, r row) {
	if w.rows == nil {
		w.rows = map[uint64]row{}
	}
	w.rows[hash] = r
	if len(w.rows) > maxSample {
		w.halved++
		maps.DeleteFunc(w.rows, func(hash uint64, _ row) bool { return !w.follows(hash) })
	}
}

// forget drops the rows that no verdict needs. The store has the time of a row's last write.
func (w *Watch) forget(now time.Time) {
	w.forgotAt = now
	maps.DeleteFunc(w.rows, func(_ uint64, r row) bool {
		idle := time.Duration(now.UnixNano() - r.touched)
		shortLived := r.gone && r.age < young && w.burst.rows == 0
		return idle > longMemory || r.gone && idle > shortMemory || shortLived && idle > time.Minute
	})
	switch {
	case len(w.rows) == 0:
		w.rows, w.halved = nil, 0
	case len(w.rows) < maxSample/8 && w.halved > 0:
		w.halved--
	}
}

// Report holds the findings of a Watch since its start.
type Report struct {
	// Minute and Hour are the shares of the rows that changed in that time, as a routine or not.
	Minute, Hour float64
	// The latest mass change and mass delete. They are zero if there was none.
	Change Change
	Delete Delete
}

// Report judges the changes so far. rows is the table's size, in case it was counted only after the last commit.
func (w *Watch) Report(rows int64) Report {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if w.size < 0 {
		w.size = rows
	}
	if !w.committing {
		w.judge(now)
		if now.Sub(w.forgotAt) >= time.Minute {
			w.forget(now)
		}
	}
	w.report.Minute, w.report.Hour = w.share(now, time.Minute), w.share(now, time.Hour)
	return w.report
}

func (w *Watch) share(now time.Time, window time.Duration) float64 {
	if w.size < 0 || time.Duration(now.UnixNano()-w.latest.at) > window {
		return 0
	}
	var changed, removed int64
	for _, r := range w.rows {
		if r.changes > 0 && time.Duration(now.UnixNano()-r.changedAt) <= window {
			changed += 1 << w.halved
			if r.gone {
				removed += 1 << w.halved
			}
		}
	}
	return min(float64(changed)/float64(max(w.size+removed, 1)), 1)
}

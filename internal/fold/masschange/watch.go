// Package masschange tells an accident to a table from its ordinary traffic.
//
// A count of changes can't do that: a table of jobs, tokens or counters replaces all its rows again and again. But
// steady traffic replaces values at the pace at which they age. If it replaces a tenth of a table in a minute, those
// values are ten minutes old. An accident replaces many values that have stood for much longer. So a [Watch] weighs
// the share of a table that has changed by the age of the old values. The store has those ages, so a node that has just
// started needs no time to learn.
//
// A wipe is reported whatever the ages are.
package masschange

import (
	"hash/maphash"
	"maps"
	"sync"
	"time"
)

const (
	// busyAfter is the number of changes from which a row is a counter, whose overwrites don't count.
	busyAfter = 10
	// memory is how long a Watch remembers a row that is not written. It outlasts a long weekend.
	memory = 4 * 24 * time.Hour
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
	cfg  Config
	seed maphash.Seed

	mu     sync.Mutex
	size   int64          // the table's rows, or -1 if they are not counted
	rows   map[uint64]row // those written lately, by the hash of the key
	halved int            // it follows the keys whose hashes begin with that many zero bits
	slots  []slot         // of the last minute's commits
	report Report

	// The server's times of the newest change, and of the first that is not judged yet.
	latest, unjudgedSince int64
	unjudged              int
	committing            bool // from the first Note of a commit until Committed, size lags behind rows

	forgotAt     time.Time
	oldRemovedAt time.Time // when the rule of ages last found deletes unusual
}

// row is what is known of a key. Times are the server's, in nanoseconds.
type row struct {
	born, since int64 // when the row, and its present value, were first known to be there
	touched     int64
	revision    uint64 // of the latest update
	gone        bool
	changes     uint32

	// The change that has replaced the oldest value within an hour, if changes is not 0.
	at                int64
	age               time.Duration
	removed, unmarked bool
	author            string
}

// New returns a Watch for one table.
func New(cfg Config) *Watch {
	return &Watch{cfg: cfg, seed: maphash.MakeSeed(), size: -1, rows: map[uint64]row{}}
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
	r, known := w.rows[hash]
	if known && u.Revision != 0 && r.revision == u.Revision { // a failed commit is repeated
		return
	}
	if !known || r.gone {
		r.born, r.since, r.gone = u.Written, u.Written, false
	}
	if u.Removed || differs() {
		w.advance(u.At)
		r.change(u)
	}
	r.touched, r.revision = u.At, u.Revision
	w.rows[hash] = r
	if len(w.rows) > maxSample {
		w.halved++
		maps.DeleteFunc(w.rows, func(hash uint64, _ row) bool { return !w.follows(hash) })
	}
}

func (w *Watch) follows(hash uint64) bool { return hash>>(64-w.halved) == 0 }

// advance moves the end of the windows to a change. A fold that catches up gets hours of changes at once, so it first
// judges those that are about to leave the window of a minute.
func (w *Watch) advance(at int64) {
	if w.unjudged >= minRows && time.Duration(at-w.unjudgedSince) > time.Minute/2 {
		w.judge()
	}
	if w.unjudged == 0 {
		w.unjudgedSince = at
	}
	w.latest, w.unjudged = max(w.latest, at), w.unjudged+1
}

func (r *row) change(u Update) {
	if r.changes < busyAfter && time.Duration(u.At-r.since) > unusualInAnHour { // daily edits don't add up
		r.changes = min(r.changes, 1)
	}
	if age := r.ageAt(u); r.changes == 0 || age >= r.age || time.Duration(u.At-r.at) > time.Hour {
		r.at, r.age, r.removed, r.unmarked, r.author = u.At, age, u.Removed, u.Unmarked, u.Author
	}
	r.since, r.gone = u.At, u.Removed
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
	return time.Duration(max(until-from, 0))
}

// forget drops the rows that no verdict needs. The store has the time of a row's last write.
func (w *Watch) forget(now time.Time) {
	w.forgotAt = now
	maps.DeleteFunc(w.rows, func(_ uint64, r row) bool {
		idle := time.Duration(now.UnixNano() - r.touched)
		return idle > memory || r.gone && (idle > time.Hour || idle > time.Minute && r.age < unusualInAMinute)
	})
	if len(w.rows) < maxSample/8 && w.halved > 0 {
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
		w.judge()
		if now.Sub(w.forgotAt) >= time.Minute {
			w.forget(now)
		}
	}
	w.report.Minute, w.report.Hour = w.share(now, time.Minute), w.share(now, time.Hour)
	return w.report
}

func (w *Watch) share(now time.Time, window time.Duration) float64 {
	if w.size < 0 || time.Duration(now.UnixNano()-w.latest) > window {
		return 0
	}
	var changed, removed int64
	for _, r := range w.rows {
		if r.changes > 0 && time.Duration(now.UnixNano()-r.since) <= window {
			changed += 1 << w.halved
			if r.gone {
				removed += 1 << w.halved
			}
		}
	}
	return min(float64(changed)/float64(max(w.size+removed, 1)), 1)
}

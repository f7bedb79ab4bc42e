package follower

import (
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// A fold in memory needs no permit to adopt a changed log, since a restart would load that log too. But its rows may be
// the last copy. So it keeps them until the log has a lasting row of its own tables, within its scope.

// refillSearch is the state of the search for such a row. It lets a waiting fleet list the log only after a write, and
// at a rate that does not grow with the fleet.
type refillSearch struct {
	searched logEnd    // of the log at the last complete search
	found    bool      // the result of that search
	next     time.Time // no listing begins earlier
	nodes    int       // see waitingNodes
	copied   logEnd    // of the mirror when it was last seen without a lag
	copiedAt time.Time
}

// logEnd changes with every write to a bucket.
type logEnd struct {
	created, written int64
	last             uint64
}

// waitingNodes returns the size of the fleet. A node that waits has no consumer, so later readings are too low.
func (f *Follower) waitingNodes() int {
	f.refill.nodes = max(f.refill.nodes, f.log.latest.Load().info.Consumers)
	return f.refill.nodes
}

// awaitsRefill reports whether the fold adopts a changed log once that is refilled.
func (f *Follower) awaitsRefill() bool { return f.inMemory() && f.cfg.Repair.Mode != repair.Off }

// adoptsInMemory reports whether the store is in memory, and the log may replace its rows now.
func (f *Follower) adoptsInMemory() bool {
	if !f.awaitsRefill() {
		return false
	}
	info, ok := f.currentLog()
	return ok && f.isRefilled(info)
}

// isRefilled reports whether the log is known to have a lasting row. If the fold has none to lose, any message will do.
// A mirror must also have caught up, or the fold would take a part of the rows for all of them.
func (f *Follower) isRefilled(info kv.LogInfo) bool {
	s, end := &f.refill, logEnd{info.Created.UnixNano(), info.LastTime.UnixNano(), info.Last}
	log := f.logHas.Reader

	switch {
	case info.Messages <= info.Reserved, info.Mirror && !s.hasCopied(info, end):
		return false
	case end == s.searched:
		return s.found
	case time.Now().Before(s.next):
		return false
	case log == nil || !f.mayHaveLastingRow():
		return true
	}
	found, listed, err := f.findLastingRow(log)
	if err == nil {
		s.searched, s.found = end, found
	} else if f.ctx.Err() == nil {
		f.cfg.Logger.Warn("fold: can't look for rows in the new bucket; retrying", "err", err)
	}
	if !found {
		s.next = time.Now().Add(pace.Jitter(pace.Listings(f.waitingNodes(), listed)))
	}
	return found
}

// copiedFor is how long a mirror counts as caught up after a reading without a lag. The repair that follows takes
// another reading, which beside a busy origin has a small lag again.
const copiedFor = 30 * time.Second

// hasCopied notes a reading of a mirror, and reports whether the mirror has caught up with its origin.
func (s *refillSearch) hasCopied(info kv.LogInfo, end logEnd) bool {
	if info.Connected && info.Lag == 0 {
		s.copied = end
		s.copiedAt = time.Now()
		return true
	}

	isSameMirror := s.copied.created == end.created && s.copied.last <= end.last
	return isSameMirror && nearlyCopied(info) && time.Since(s.copiedAt) < copiedFor
}

// smallLag is the lag in messages up to which a mirror may have caught up at any moment.
const smallLag = 1000

// nearlyCopied reports whether a mirror has only a small lag. Beside a busy origin, few readings show none at all.
func nearlyCopied(info kv.LogInfo) bool {
	return info.Mirror && info.Connected && info.Lag > 0 && info.Lag <= smallLag
}

// findLastingRow lists the fold's scope up to the first lasting row, and counts the keys before that.
func (f *Follower) findLastingRow(log kv.Reader) (found bool, listed uint64, _ error) {
	for e, err := range log.Scan(f.ctx, f.cfg.Scope) {
		if err != nil {
			return false, listed, err
		}
		accepted := f.cfg.Accepts == nil || f.cfg.Accepts(&e.Update)
		if accepted && f.isLastingRow(&e.Update) {
			return true, listed, nil
		}
		listed++
	}
	return false, listed, nil
}

// mayHaveLastingRow reports whether the store has a lasting row, or can't be read.
func (f *Follower) mayHaveLastingRow() (found bool) {
	err := store.EachRow(f.ctx, f.cfg.Store, kv.AllKeys(), func(key string, r store.Record) (bool, error) {
		var err error
		found, err = f.holdsLastingRow(key, r)
		return !found, err
	})
	return found || err != nil
}

// holdsLastingRow reports whether the store has a lasting row at a key, given its newest record. A rejected value is no
// row, but the store may have kept an earlier one.
func (f *Follower) holdsLastingRow(key string, r store.Record) (bool, error) {
	ttl, err := store.TTLOf(f.cfg.Store, key, r.Version.Seq())
	if err != nil {
		return false, err
	}

	if r.Rejected {
		earlier, _, err := layout.LastGood(f.cfg.Store, key)
		if err != nil || earlier == nil {
			return false, err
		}
		if r, err = store.ParseRecord(earlier); err != nil {
			return false, err
		}
	}

	return f.isLastingRow(&kv.Update{Key: key, Op: kv.OpPut, Value: r.Value, ContentType: r.ContentType, TTL: ttl}), nil
}

// isLastingRow reports whether a put is a row of the fold's tables that neither belongs to a session nor expires.
func (f *Follower) isLastingRow(u *kv.Update) bool {
	if f.cfg.InTable != nil && !f.cfg.InTable(u.Key) {
		return false
	}
	tables := &f.cfg.Tables
	return !layout.Transient(layout.Row{
		Owned:   tables.NamesSession != nil && tables.NamesSession(u),
		Drops:   tables.KindOf(u.Key) == protocol.RowMirrored,
		TTL:     int64(u.TTL),
		LogAges: f.log.latest.Load().info.Retention.MaxAge > 0,
	})
}

package follower

import (
	"fmt"
	"hash/maphash"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// A fold in memory needs no permit to adopt a changed log, since a restart would load that log too. But its rows may be
// the last copy. So it keeps them until the log is refilled with the keys of its lasting rows.

const (
	// A refill that has refillPercent of the keys is over once it has brought no further one for refillQuiet. The rows'
	// source may lack some of them, and nothing marks the end of a refill.
	refillPercent, refillQuiet = 70, 10 * time.Second
	// leastSearchPause is shorter than any leastBucketPause with its jitter, so that a small fleet skips no search.
	leastSearchPause = 3 * time.Second
)

// refillCount says for how many of the fold's lasting rows a log has a message.
type refillCount struct{ found, rows uint64 }

func (c refillCount) hasMost() bool { return c.found*100 >= c.rows*refillPercent }

// refillProgress follows the counts of one refill.
type refillProgress struct {
	refillCount           // the latest
	most        uint64    // the highest number found
	grewAt      time.Time // when that was first seen
	isOver      bool
}

// after returns the progress after a count that holds at the time now. Other writes don't delay the end of a refill,
// and neither do keys that come and go.
func (p refillProgress) after(c refillCount, now time.Time) refillProgress {
	p.refillCount = c
	if c.found > p.most {
		p.most, p.grewAt = c.found, now
	}
	hasPaused := now.Sub(p.grewAt) >= refillQuiet
	p.isOver = c.found >= c.rows || (c.hasMost() && hasPaused)
	return p
}

// refillSearch is the state of the search for those keys. It lets a waiting fleet list the log only after a write, and
// at a rate that does not grow with the fleet.
type refillSearch struct {
	searched logEnd // of the log at the last complete search
	progress refillProgress
	next     time.Time // no listing begins earlier
	nodes    int       // see waitingNodes
	copied   logEnd    // of the mirror when it was last seen without a lag
	copiedAt time.Time
	// shown is the count for the hint, or nil. Any goroutine may read it.
	shown atomic.Pointer[refillCount]
}

// forget discards the counts, which hold only for one log and the rows that the fold has now.
func (s *refillSearch) forget() {
	s.searched, s.progress = logEnd{}, refillProgress{}
	s.shown.Store(nil)
}

// logEnd changes with every write to a bucket.
type logEnd struct {
	created, written int64
	last             uint64
}

func logEndOf(info kv.LogInfo) logEnd {
	return logEnd{info.Created.UnixNano(), info.LastTime.UnixNano(), info.Last}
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
	if !ok || !f.isRefilled(info) {
		return false
	}
	f.refill.forget()
	return true
}

// isRefilled reports whether the log's refill is known to be over. If the fold has no lasting row to lose, it needs no
// refill. A mirror must also have caught up, or the fold would take a part of the rows for all of them.
func (f *Follower) isRefilled(info kv.LogInfo) bool {
	s, end := &f.refill, logEndOf(info)
	if isLostAgain := end.created != s.searched.created || end.last < s.searched.last; isLostAgain {
		s.forget()
	}

	count := s.progress.refillCount
	switch {
	case info.Messages <= info.Reserved:
		return !f.MayHaveLastingRows()
	case info.Mirror && !s.hasCopied(info, end):
		return false
	case s.progress.isOver, f.logHas.Reader == nil:
		return true
	case end == s.searched: // the count still holds
	case time.Now().Before(s.next):
		return false
	default:
		var listed uint64
		var err error
		count, listed, err = f.countRefilled(info.Messages - info.Reserved)
		s.next = time.Now().Add(pace.Jitter(max(leastSearchPause, pace.Listings(f.waitingNodes(), listed))))
		if err != nil {
			if f.ctx.Err() == nil {
				f.cfg.Logger.Warn("fold: can't look for rows in the new bucket; retrying", "err", err)
			}
			return false
		}
	}

	s.searched, s.progress = end, s.progress.after(count, time.Now())
	s.shown.Store(&count)
	return s.progress.isOver
}

// awaitedRefillError is a refusal whose hint has the latest count.
type awaitedRefillError struct {
	error
	count *atomic.Pointer[refillCount]
}

func (e *awaitedRefillError) Unwrap() error { return e.error }

// Hint returns advice for the operator.
func (e *awaitedRefillError) Hint() string {
	hint := failure.Hint(e.error)
	if c := e.count.Load(); c != nil && c.found < c.rows {
		return fmt.Sprintf("the bucket lacks at least %d of this node's %d rows; %s", c.rows-c.found, c.rows, hint)
	}
	return hint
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

	return s.hadCopied(info, end)
}

// hadCopied reports whether an earlier reading has shown that the mirror has caught up.
func (s *refillSearch) hadCopied(info kv.LogInfo, end logEnd) bool {
	isSameMirror := s.copied.created == end.created && s.copied.last <= end.last
	return isSameMirror && nearlyCopied(info) && time.Since(s.copiedAt) < copiedFor
}

// awaitsNoLag reports whether only a reading without a lag is missing to show that a mirror has caught up.
func (s *refillSearch) awaitsNoLag(info kv.LogInfo) bool {
	return nearlyCopied(info) && !s.hadCopied(info, logEndOf(info))
}

// smallLag is the lag in messages up to which a mirror may have caught up at any moment.
const smallLag = 1000

// nearlyCopied reports whether a mirror has only a small lag. Beside a busy origin, few readings show none at all.
func nearlyCopied(info kv.LogInfo) bool {
	return info.Mirror && info.Connected && info.Lag > 0 && info.Lag <= smallLag
}

// countRefilled counts the lasting rows for which the log has a message. That may be a delete, which is meant to remove
// the row, or a rejected value, behind which the row stays. listed counts the keys that it has read from the log.
//
// A log with too few messages is not listed, and each of them counts as found.
func (f *Follower) countRefilled(messages uint64) (c refillCount, listed uint64, _ error) {
	if c = (refillCount{found: messages, rows: f.refill.progress.rows}); !c.hasMost() {
		return c, 0, nil
	}

	seed, missing := maphash.MakeSeed(), map[uint64]struct{}{} // the keys themselves could take much of a pod's memory
	err := store.EachRow(f.ctx, f.cfg.Store, kv.AllKeys(), func(key string, r store.Record) (bool, error) {
		lasting, err := f.holdsLastingRow(key, r)
		if lasting {
			missing[maphash.String(seed, key)] = struct{}{}
		}
		return true, err
	})
	if c.rows = uint64(len(missing)); err != nil || c.rows == 0 || !c.hasMost() {
		return c, 0, err
	}

	for last, err := range f.logHas.Reader.LastVersions(f.ctx, f.cfg.Scope) {
		if err != nil {
			return c, listed, err
		}
		listed++
		delete(missing, maphash.String(seed, last.Key))
		if len(missing) == 0 {
			break
		}
	}
	c.found = c.rows - uint64(len(missing))
	return c, listed, nil
}

// MayHaveLastingRows reports whether the store has a row that a lost bucket would not get back by itself, or can't
// tell. The fold reports a store that can't be read.
func (f *Follower) MayHaveLastingRows() (found bool) {
	err := store.EachRow(f.ctx, f.cfg.Store, kv.AllKeys(), func(key string, r store.Record) (_ bool, err error) {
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
	// Nobody writes an expiring row again, and only a store on disk can be written back.
	if f.inMemory() && u.TTL > 0 && !f.outlivesTTL(u.Key) {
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

// Package reconcile schedules and runs the calls of a table's Reconcile.
//
// [Queue] and [AfterWrite] make the decisions, without a clock, locks or I/O. [Group] runs them.
package reconcile

import (
	"container/heap"
	"math"
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
)

// Never is later than every time of a queue. Times count from any fixed moment.
const Never = time.Duration(math.MaxInt64)

const (
	// retriesPerBackoff is how many retries that fail may begin within Limits.FirstBackoff, over all keys.
	retriesPerBackoff = 100

	// An echo is a call that follows a change and may have caused the next one, as when two controllers write timestamps into
	// one row. After freeEchoes in a row, the key pauses between calls.
	freeEchoes       = 10
	firstEchoPause   = 10 * time.Millisecond
	longestEchoPause = time.Second
)

// Limits configures a Queue. All fields are positive.
type Limits struct {
	Workers                      int
	FirstBackoff, LongestBackoff time.Duration
}

// backoff returns the pause after a number of failures in a row. jitter is from 0 to 1, and takes up to half of it off.
func (l Limits) backoff(failures int, jitter float64) time.Duration {
	d := backoff.Double(l.FirstBackoff, failures-1, l.LongestBackoff)
	return d - time.Duration(jitter*float64(d/2))
}

// Queue decides which key is worked on next. It has an entry for each row, and for each removed row that still needs a call.
type Queue struct {
	limits    Limits
	entries   map[string]*entry
	lanes     [laneCount]lane
	running   int
	untried   int           // keys of the first pass whose first call has not ended
	removals  int           // the keys of ListRemoved among those
	nextRetry time.Duration // no retry begins earlier
	cleaning  bool
}

// entry is the state of one key.
type entry struct {
	key      string
	seen     Digest        // of the row that the last call got or wrote
	ended    time.Duration // of the last call
	again    time.Duration // when it is called without a change, or Never
	due      time.Duration // its rank in its lane
	position int32         // in its lane
	failures int32         // in a row, without those of calls that a change has brought forward
	echoes   uint8         // in a row
	repeats  repeats
	place    place
	lane     laneID

	untried bool // it counts for Queue.untried
	removal bool // it has come from ListRemoved
	recent  bool // it may have been written after the delete of such a key
	dirty   bool // it was written after its last job began
	forced  bool // it needs a call even if the row is equal to the one seen
	absent  bool // it has had no row at some time, so a cleanup may take it for an orphan
}

type place uint8

const (
	idle place = iota
	queued
	running
	parked // another queue works on the key
)

// NewQueue returns an empty queue.
func NewQueue(l Limits) *Queue { return &Queue{limits: l, entries: map[string]*entry{}} }

// List adds the key of a row to the first pass. isRecent is true if it may have been written after a removed key's
// delete. All calls of List come first, then those of ListRejected, then those of ListRemoved, and then all others.
func (q *Queue) List(key string, isRecent bool) {
	q.list(&entry{key: key, recent: isRecent, again: -1}) // ahead of the removals, which are due at 0
}

func (q *Queue) list(e *entry) {
	e.untried = true
	q.entries[e.key] = e
	q.untried++
	q.schedule(e, 0)
}

// ListRejected adds a key whose value is rejected. Unless it has a row too, it gets a call only once it changes.
func (q *Queue) ListRejected(key string) {
	if q.entries[key] == nil {
		q.entries[key] = &entry{key: key, again: Never}
	}
}

// ListRemoved adds a key that was removed lately to the first pass, unless it is listed. The latest must come first.
//
// It goes after the rows, since an earlier run has usually dealt with it.
func (q *Queue) ListRemoved(key string) {
	if q.entries[key] == nil {
		q.removals++
		q.list(&entry{key: key, absent: true, removal: true})
	}
}

// revisit follows the first pass's last removal. That may have removed a resource which a recent row has taken over.
func (q *Queue) revisit(now time.Duration) {
	for _, e := range q.entries {
		switch {
		case !e.recent, e.failures > 0:
		case e.place == idle, e.place == queued:
			if e.place == queued {
				heap.Remove(&q.lanes[e.lane], int(e.position))
			}
			e.again = min(e.again, now)
			q.schedule(e, now)
		default:
			e.forced = true
			q.markDirty(e, now)
		}
	}
}

// Change is the set of things that have happened to a row.
type Change uint8

// The members of a Change.
const (
	Put Change = 1 << iota
	Removed
)

// Changed records committed changes of a key.
func (q *Queue) Changed(key string, c Change, now time.Duration) {
	e := q.entries[key]
	if e == nil {
		if c&Put == 0 { // there was no row to remove
			return
		}
		e = &entry{key: key, again: Never, absent: true}
		q.entries[key] = e
	}
	if c&Removed != 0 {
		e.forced, e.absent = true, true
	}
	if c&Put != 0 && q.removals > 0 {
		e.recent = true
	}
	q.markDirty(e, now)
}

func (q *Queue) markDirty(e *entry, now time.Duration) {
	if e.dirty {
		return
	}
	e.dirty = true
	switch e.place {
	case queued:
		heap.Remove(&q.lanes[e.lane], int(e.position))
		q.schedule(e, now)
	case idle:
		q.schedule(e, now)
	}
}

// schedule finds the place of an entry that is in no lane.
func (q *Queue) schedule(e *entry, now time.Duration) {
	e.due = e.again
	switch {
	case e.dirty && e.failures > 0:
		e.lane, e.due = laneChangedFailing, max(now, e.pausedUntil(q.limits.LongestBackoff))
	case e.dirty:
		e.lane, e.due = laneChanged, max(now, e.pausedUntil(longestEchoPause))
	case e.untried:
		e.lane = laneFirstPass
	case e.failures > 0:
		e.lane = laneRetry
	case e.again != Never:
		e.lane = laneRequested
	case e.seen == Gone:
		delete(q.entries, e.key)
		return
	default:
		e.place = idle
		return
	}
	e.place = queued
	heap.Push(&q.lanes[e.lane], e)
}

// pausedUntil returns the earliest time of a call for a change.
func (e *entry) pausedUntil(longest time.Duration) time.Duration {
	if e.echoes < freeEchoes {
		return 0
	}
	return min(e.again, later(e.ended, backoff.Double(firstEchoPause, int(e.echoes-freeEchoes), longest)))
}

// later returns t+d without overflow. The result is before Never.
func later(t, d time.Duration) time.Duration { return t + min(d, Never-1-t) }

// Job is the right to work on a key, until it is passed to Finish or Skip.
type Job struct {
	Key   string
	Began time.Duration

	seen        Digest
	due, forced bool
}

// Needs reports whether the function must be called. row must have been read after Take returned the job.
func (j Job) Needs(row Digest) bool { return j.due || row != j.seen || j.forced && row != Gone }

// Take returns the next job, or false if none may begin now. A key for which busy returns true is set aside until Release.
func (q *Queue) Take(now time.Duration, busy func(key string) bool) (Job, bool) {
	for {
		id, ok := q.chooseLane(now)
		if !ok {
			return Job{}, false
		}
		e := heap.Pop(&q.lanes[id]).(*entry)
		if busy(e.key) {
			e.place = parked
			continue
		}
		// A key that is rewritten all the time never reaches the front of another lane, so its due call happens here.
		due := e.again <= now && (e.failures == 0 || q.nextRetry <= now)
		if due && e.failures > 0 {
			q.nextRetry = later(now, q.limits.FirstBackoff/retriesPerBackoff)
		}
		job := Job{Key: e.key, Began: now, seen: e.seen, due: due, forced: e.forced}
		e.place, e.dirty, e.forced = running, false, false
		q.running++
		q.lanes[id].running++
		return job, true
	}
}

// Release records that another queue's job for a key has ended.
func (q *Queue) Release(key string, now time.Duration) {
	if e := q.entries[key]; e != nil && e.place == parked {
		q.schedule(e, now)
	}
}

// Outcome is the result of a call.
type Outcome struct {
	// Seen is the digest of the row that the call got, or the result of AfterWrite.
	Seen Digest
	// Wrote is true if the call wrote any row.
	Wrote  bool
	Failed bool
	// Again, if positive, is the time until the next call that the function asked for.
	Again time.Duration
	// Jitter is a random number from 0 to 1.
	Jitter float64
}

// Skip ends a job that needed no call. The key keeps its backoff, or the call that it asked for.
func (q *Queue) Skip(j Job, now time.Duration) { q.end(q.entries[j.Key], now) }

// Finish ends a job after its call. It reports whether the call counts as a failure because the key keeps asking for calls at once.
func (q *Queue) Finish(j Job, o Outcome, now time.Duration) (spins bool) {
	e := q.entries[j.Key]
	spins = e.repeats.limit(&o, j.due)
	e.countEcho(j, o)
	e.seen, e.ended = o.Seen, now
	switch {
	case o.Failed && e.failures > 0 && !j.due: // the retry keeps its time, so changes don't use up the backoff
	case o.Failed:
		e.failures = min(e.failures, math.MaxInt32-1) + 1
		e.again = later(now, q.limits.backoff(int(e.failures), o.Jitter))
	default:
		if e.failures > 0 { // once the cause is gone, the other keys recover at full speed
			q.nextRetry = now
		}
		e.failures, e.again = 0, Never
		if o.Again > 0 {
			e.again = later(now, o.Again)
		}
	}
	if e.untried {
		e.untried = false
		q.untried--
		if e.removal {
			if q.removals--; q.removals == 0 {
				q.revisit(now)
			}
		}
	}
	q.lanes[e.lane].turn = later(now, restPerWork*max(now-j.Began, 0))
	q.end(e, now)
	return spins
}

func (e *entry) countEcho(j Job, o Outcome) {
	cooled := !o.Failed && j.Began-e.ended > 2*longestEchoPause
	switch {
	case cooled || !o.Wrote && !e.dirty:
		e.echoes = 0
	case o.Failed && j.due: // it has waited for its backoff
	case e.lane == laneChanged || e.lane == laneChangedFailing:
		e.echoes = min(e.echoes, math.MaxUint8-1) + 1
	}
}

func (q *Queue) end(e *entry, now time.Duration) {
	q.running--
	q.lanes[e.lane].running--
	if !q.cleaning && !e.forced && e.seen != Gone {
		e.absent = false
	}
	q.schedule(e, now)
}

// Untried returns the number of keys that the first pass has yet to try.
func (q *Queue) Untried() int { return q.untried }

// BeginCleanup records that the function which removes orphans begins.
func (q *Queue) BeginCleanup() { q.cleaning = true }

// EndCleanup records its end. It may have undone the work for a row that appeared meanwhile, so such a row gets another call.
func (q *Queue) EndCleanup(now time.Duration) {
	q.cleaning = false
	for _, e := range q.entries {
		if e.absent {
			e.forced = true
			q.markDirty(e, now)
		}
	}
}

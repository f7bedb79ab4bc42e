package follower

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/internal/sys/outage"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
)

// A sweep removes the mirrored rows whose messages the log has removed without a marker, and the rows whose own TTL has
// ended. Take a log with a max age:
//
//	revision 7    a = 1   removed by the max age
//	revision 8    b = 1   removed when revision 10 arrived
//	revision 9    c = 1   ◄ the fold's cursor, and now the log's first revision
//	revision 10   b = 2
//
// No watch reports that row a is gone, so without a sweep the fold would go on serving it. But removing every row below revision
// 9 at once would remove b too, which was only overwritten.
//
// So a sweep rests on one reading of the log's leader, and runs once the fold has applied all that the leader had. Here it waits
// for revision 10, and then removes only row a. The node's clock only suggests when to take a reading.

const (
	// sweepTick is the least time between two looks at the next deadline; up to as much again is added at random.
	sweepTick = time.Second
	// sweepPace is the least time between a reading and the next one that a sweep asks for.
	sweepPace = 4 * time.Second
	// sweepWait bounds the wait for a reading's last revision, which the log may have lost since.
	sweepWait = time.Minute
	// sweepReadings is the most readings that a sweep takes to find the watch without a new gap. Then it reads each key instead.
	sweepReadings = 8
	// sweepReaders is how many keys a sweep reads at a time, once there are more than that for each.
	sweepReaders = 16
)

// sweeper holds the state that the sweeps of successive watches share.
type sweeper struct {
	rows *expiryIndex
	turn chan struct{} // held by the one goroutine that sweeps
	// needed is closed by need, once there may be a row to remove. Until then, the sweeper has no timer.
	needed chan struct{}
	need   func()

	waiters sweepWaiters
	// hasTTLs follows rowNotes.hasTTLs.
	hasTTLs    atomic.Bool
	endingRows uint64
}

// mirrors reports whether a table drops the rows that age out.
func (f *Follower) mirrors() bool { return f.cfg.Tables.Kind != nil }

func (s *sweeper) isNeeded() bool {
	select {
	case <-s.needed:
		return true
	default:
		return false
	}
}

func newSweeper(cfg *Config) *sweeper {
	tables, scope := cfg.Tables, cfg.Scope
	if tables.Kind == nil && cfg.EndsWithTTL == nil {
		return nil
	}
	mirrored := func(key string) bool { return scope.Contains(key) && tables.KindOf(key) == protocol.RowMirrored }
	rows := newExpiryIndex(cfg.Store, cfg.MirroredKeys, mirrored)
	s := &sweeper{rows: rows, turn: make(chan struct{}, 1), needed: make(chan struct{})}
	s.waiters.wake, s.endingRows = make(chan struct{}, 1), endingRows(cfg)
	s.need = sync.OnceFunc(func() { close(s.needed) })
	if ends := cfg.EndsWithTTL; ends != nil {
		s.rows.ends = func(key string) bool { return scope.Contains(key) && ends(key) }
	}
	if s.rows.onlyEnding = tables.Kind == nil; !s.rows.onlyEnding {
		s.need()
	}
	return s
}

// startSweeping is called when a watch has caught up. It reports whether the fold is hydrated only after the first sweep, since
// it has rows from before this watch.
func (f *Follower) startSweeping(cursor kv.Cursor) (wait bool) {
	ow := f.watch
	needed := f.sweeper.isNeeded()
	if ow == nil { // the next watch does it
		return needed
	}
	evicts := ow.reading.policy().Remembering(cursor).EvictsOrDid()
	f.updateStatus() // a sweep reads the cursor and the doubt there
	f.wg.Go(func() { f.sweepWhileOpen(ow) })
	return needed && evicts && !ow.after.IsNone()
}

// sweepWhileOpen sweeps until a watch that has caught up is closed. It reports the end of the first sweep to the loop.
func (f *Follower) sweepWhileOpen(ow *openWatch) {
	select {
	case <-f.sweeper.needed:
	case <-ow.ctx.Done():
		return
	}
	select {
	case f.sweeper.turn <- struct{}{}:
		defer func() { <-f.sweeper.turn }()
	case <-ow.ctx.Done():
		return
	}
	r := ow.reading
	if !f.sweepUntilDone(ow, r) || !f.post(firstSweepEnded{}) {
		return
	}
	for busy := true; f.serveWaiters(ow, sweepTick+jitter.Below(sweepTick)); {
		next := f.nextReading(ow.ctx, r, busy)
		if next == nil {
			continue
		}
		// A JetStream mirror that begins to allow TTLs also applies those of earlier messages.
		if f.mirrors() && next.info.Markers.MessageTTL && !r.info.Markers.MessageTTL {
			f.askAudit()
		}
		if r, busy = next, next.info.Last > r.info.Last; !f.sweepUntilDone(ow, r) {
			return
		}
	}
}

// serveWaiters sweeps for the callers of AwaitExpiries, for some time. It returns false if the watch ends.
func (f *Follower) serveWaiters(ow *openWatch, d time.Duration) bool {
	waiters, timeout := &f.sweeper.waiters, time.After(d)
	for {
		select {
		case <-ow.ctx.Done():
			return false
		case <-timeout:
			return true
		case <-waiters.wake:
		}
		if waiters.serve(func() error { return f.sweepNow(ow) }) != nil { // an ordinary sweep reports the failure
			return !endsWithin(ow.ctx.Done(), pace.Jitter(sweepTick))
		}
	}
}

// sweepUntilDone repeats a sweep until it succeeds. It returns false if the watch ends first.
func (f *Follower) sweepUntilDone(ow *openWatch, r *reading) bool {
	began, warned := time.Now(), false
	for {
		err := f.sweep(ow, r, 0)
		if err == nil || errors.Is(err, errWatchGone) || ow.ctx.Err() != nil {
			return err == nil
		}
		if !warned && !outage.Excuses(err, began) {
			warned = true
			f.cfg.Logger.Warn("fold: removing expired rows failed; retrying", "err", err)
		}
		if endsWithin(ow.ctx.Done(), pace.Jitter(sweepPace)) {
			return false
		}
		r = f.log.latest.Load()
	}
}

// nextReading returns a reading of the log that is newer than swept, or nil if there is none and no need for one. busy is true if
// the log was being written at that time.
func (f *Follower) nextReading(ctx context.Context, swept *reading, busy bool) *reading {
	if latest := f.log.latest.Load(); latest.at.After(swept.at) {
		return latest
	}
	info := swept.info
	if time.Since(swept.at) < sweepPace || !f.evicts(info) {
		return nil
	}
	// Under a size limit any write may evict, and a fold with a scope sees those of other keys late.
	bySize := f.mirrors() && eviction.Of(info.Retention).BySize()
	mayMissWrites := busy && !f.cfg.Scope.IsAll()
	due := bySize && (mayMissWrites || f.Status().Cursor.Revision() > info.Last)
	if !due && !f.seemsDue(ctx, swept, 0) {
		return nil
	}
	r, err := f.readLog(ctx)
	if err != nil { // the watch reports a failing server
		endsWithin(ctx.Done(), sweepPace)
	}
	return r
}

// evicts reports whether the log removes current values, or did. Any other loses them only by a purge, which an audit finds.
func (f *Follower) evicts(info kv.LogInfo) bool {
	return eviction.Of(info.Retention).Remembering(f.Status().Cursor).EvictsOrDid()
}

func seenAt(info kv.LogInfo, applied uint64) protocol.RowSeen {
	s := protocol.RowSeen{Applied: applied, First: info.First, Last: info.Last, TTLs: info.Markers.MessageTTL}
	if !info.ServerTime.IsZero() {
		s.Now = info.ServerTime.UnixNano()
	}
	return s
}

// sweep removes the rows that had left the log at the time of a reading. It takes the server's time to be ahead by
// some duration.
func (f *Follower) sweep(ow *openWatch, r *reading, ahead time.Duration) error {
	if !f.evicts(r.info) {
		return nil
	}
	await := f.waitCursor
	if ahead > 0 { // somebody waits, and a fold with a scope would learn late of the writes of other keys
		await = f.WaitSettled
	}
	for readings := 1; ; readings++ {
		wait, cancel := context.WithTimeout(ow.ctx, sweepWait)
		err := await(wait, r.info.Last)
		cancel()
		if err != nil {
			return err
		}
		info := r.info
		if !info.ServerTime.IsZero() {
			info.ServerTime = info.ServerTime.Add(ahead)
		}
		if sure := protocol.SuccessorsApplied(r.asked, ow.skipped.Load()); sure || readings == sweepReadings {
			return f.removeGone(ow, info, sure)
		}
		if rows, _, err := f.goneRows(ow, info, sweepReadings); err != nil {
			return err
		} else if len(rows) <= readings { // reading those keys is no dearer
			return f.removeGone(ow, info, false)
		}
		if r, err = f.readLog(ow.ctx); err != nil {
			return err
		}
	}
}

func (f *Follower) goneRows(ow *openWatch, info kv.LogInfo, n int) (rows []expiryRow, applied uint64, err error) {
	applied = f.cfg.Store.Cursor().Revision()
	rows, err = f.sweeper.rows.Gone(ow.ctx, seenAt(info, applied), info.Retention.MaxAge.Nanoseconds(), n)
	return rows, applied, err
}

// removeGone removes the rows that info shows to be gone. Unless that is sure, it reads their keys first.
func (f *Follower) removeGone(ow *openWatch, info kv.LogInfo, sure bool) error {
	for previous := []expiryRow(nil); ; {
		audited := !f.Status().mirrorDoubted // before the rows: an audit may record their TTLs meanwhile
		rows, applied, err := f.goneRows(ow, info, f.cfg.Repair.Chunk)
		if err != nil || slices.Equal(rows, previous) {
			return err
		}
		previous = rows
		var changes []repair.Change
		var unsure []expiryRow
		for _, r := range rows {
			// Until the TTLs are recorded, a row that seems to be past the max age may have the TTL "never".
			// The row of a table that keeps evicted rows is due only by a TTL that is recorded.
			unrecorded := r.Revision >= info.First && !audited && f.cfg.Tables.KindOf(r.Key) == protocol.RowMirrored
			if !sure || unrecorded || protocol.OlderValueMayReturn(info.Retention.History, r.Revision, info.First) {
				unsure = append(unsure, r)
			} else {
				changes = append(changes, repair.AgeOut(r.Key, kv.Revision(r.Revision)))
			}
		}
		read, err := f.reread(ow.ctx, unsure, applied)
		if changes = append(changes, read...); err != nil || len(changes) == 0 {
			return err
		}
		if err := f.noteGraves(changes, info); err != nil {
			return err
		}
		for i := range changes { // a table that keeps evicted rows would ignore OpAgedOut
			if c := &changes[i]; c.Op == kv.OpAgedOut && f.cfg.Tables.KindOf(c.Key) != protocol.RowMirrored {
				c.Op = kv.OpDelete
			}
		}
		if err := (injector{f: f, sweep: ow}).Fold(ow.ctx, changes); err != nil {
			return err
		}
	}
}

// reread returns the changes that make rows agree with the last messages of their keys.
func (f *Follower) reread(ctx context.Context, rows []expiryRow, applied uint64) ([]repair.Change, error) {
	parts := slices.Collect(slices.Chunk(rows, max(sweepReaders, len(rows)/sweepReaders)))
	changes, errs := make([][]repair.Change, len(parts)), make([]error, len(parts))
	var readers sync.WaitGroup
	for i, part := range parts {
		readers.Go(func() {
			for _, r := range part {
				next, err := repair.Reread(ctx, f.cfg.Reader, r.Key, r.Revision, applied)
				changes[i], errs[i] = append(changes[i], next...), err
				if err != nil {
					return
				}
			}
		})
	}
	readers.Wait()
	return slices.Concat(changes...), cmp.Or(errs...)
}

// errWatchGone refuses the changes of a sweep whose watch has ended. The log may be another one by now.
var errWatchGone = errors.New("the watch has ended")

package follower

import (
	"context"
	"errors"
	"time"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// This file polls the log for messages that an operator has removed after the fold applied them. Take a bucket that evicts
// nothing, and has two rows:
//
//	revision 7   a = 1    applied; an operator later purges its subject from the bucket's stream
//	revision 8   b = 1    ◄ the cursor
//
// Such a purge writes no marker and takes no revision, so the watch sees neither an update nor a gap. Without the poll this
// node would serve key a for good, while a new node would not have it.
//
// The poll finds that the bucket now begins at revision 8, although the fold has a row from 7. It also finds that the key count
// has fallen. Either sign requests an audit, which removes the row. Other purges show only in the count of removed messages.
// Overwrites raise that count too, so it leads only to a routine audit, once per AuditEvery.

const (
	// purgePoll is the time between checks for a purge. A shorter AuditEvery lowers it, down to a second, and a large
	// fleet raises it.
	purgePoll = 10 * time.Second
	// sealedPolls is how many of those pass between the reads of a log that can't be purged.
	sealedPolls = 6
	// A key count that has fallen routineFalls times is no sign of a purge, until it has not fallen for fallsLast.
	routineFalls, fallsLast = 3, 2 * time.Hour
	// purgeSample is how many rows one check reads for each prefix of the scope.
	purgeSample = 256
)

// purgeDetector finds messages that an operator removed after the fold applied them.
type purgeDetector struct {
	f       *Follower
	keys    uint64 // the log's key count at the previous check
	removed uint64 // the log's count of removed messages when the last audit was requested
	// quiet is the latest reading at which no message had been removed since that request, or zero.
	quiet kv.LogInfo
	// The next routine audit is due phase intervals after slot.
	slot  time.Time
	phase float64
	// ageLimit is the lowest one seen, in nanoseconds, or 0. Rows that it evicted stay evicted when the limit is raised.
	ageLimit int64
	// falls counts the checks at which the key count had fallen, with less than fallsLast between them. fell is the latest.
	falls int
	fell  time.Time
	// oldRow is the key at which clearWithoutOldRows last ended its scan, or "".
	oldRow string
}

// pollLog reads the log's state until the loop ends, since a limit that is set and removed again between two reads goes
// unnoticed. It requests an audit when it sees a purge, and once per AuditEvery while one is possible.
func (f *Follower) pollLog() {
	d := purgeDetector{f: f, slot: time.Now(), phase: jitter.Fraction()}
	d.noteAgeLimit(f.log.getIdentity().AgeLimit)
	poll, polls := purgePoll, 0
	if every := f.auditEvery(); every > 0 {
		poll = max(min(poll, every), time.Second)
	}
	pause := func() time.Duration {
		return max(poll, pace.Jitter(pace.Interval(0, pace.Poll, f.log.latest.Load().info.Consumers)))
	}
	f.every(pause, func() {
		mode := f.cfg.Repair.Mode
		polls++
		_ = d.clearWithoutOldRows() // the commits report a failing store
		if d.canPurge() || f.mirrors() {
			_ = d.check() // the watch and the commits report a failing server or store
		} else if polls%sealedPolls == 0 && mode != repair.Off && mode != repair.Restore {
			_, _ = f.readLog(f.ctx)
		}
	})
}

// check reads the log, compares it with the fold's rows and the previous reading, and requests an audit if that shows a purge.
func (d *purgeDetector) check() error {
	f := d.f
	d.noteAgeLimit(f.log.getIdentity().AgeLimit)
	asked := time.Now()
	r, err := f.readLog(f.ctx)
	if err != nil {
		return err
	}
	info := r.info
	d.noteAgeLimit(eviction.Of(info.Retention).AgeLimit().Nanoseconds())
	mirrorsTTLs := f.mirrors() && info.Markers.MessageTTL
	if !d.canPurge() && !mirrorsTTLs {
		return nil
	}
	// Until the fold has caught up, an old row may just not have been overwritten yet.
	if err := f.waitCaughtUp(info.Last); err != nil {
		return err
	}
	f.late.caughtUp.Store(asked.UnixNano())
	oldest, keeps, err := d.sampleRows(info)
	if err != nil {
		return err
	}
	// An audit that is under way may have listed the bucket before the purge, and would clear a new mark. The counts keep the
	// evidence for the next check.
	if f.audits.running.Load() {
		return nil
	}
	signs := d.countSigns(info, keeps)
	signs.First, signs.OldestRow = info.First, oldest
	d.act(protocol.CheckPurge(signs), signs.Removed, info, keeps)
	return nil
}

// sampleRows returns the lowest revision among some rows that eviction cannot have removed from the log, or 0. keeps is true
// if that holds for all rows, since the log has never evicted and cannot now.
func (d *purgeDetector) sampleRows(info kv.LogInfo) (oldest uint64, keeps bool, err error) {
	f := d.f
	snap, err := f.cfg.Store.Snapshot()
	if err != nil {
		return 0, false, err
	}
	keeps = eviction.Of(info.Retention).Remembering(snap.Cursor()).NeverEvicts()
	s := f.Status()
	unproven := s.Unproven // the sign would only repeat such doubts
	hasSeenAllTTLs := f.expiredAt(info) == layout.ExpiredGone && s.PendingAudit.Why == 0
	oldest, err = oldestRow(f.ctx, snap, f.cfg.Scope, func(key string, r store.Record) bool {
		if hasSeenAllTTLs && !keeps {
			return f.isPermanent(snap, key, r)
		}
		return keeps || !unproven && f.cfg.Tables.KindOf(key) == protocol.RowKept && d.tooYoungToAgeOut(r, info)
	})
	return oldest, keeps, errors.Join(err, snap.Close())
}

// isPermanent reports whether a log that has only TTLs must have a row, unless that was purged.
func (f *Follower) isPermanent(g store.Getter, key string, r store.Record) bool {
	if f.cfg.Keeps == nil || !f.cfg.Keeps(key) || r.Version.Seq() <= f.boundedTo.Load().Revision {
		return false
	}
	ttl, err := store.TTLOf(g, key, r.Version.Seq())
	return err == nil && ttl <= 0
}

// countSigns returns the log's counts beside the earlier ones, and keeps the key count for the next check. Eviction changes
// them too, so on a log that evicts they serve only for the routine audit of the rows that are not kept.
func (d *purgeDetector) countSigns(info kv.LogInfo, keeps bool) (s protocol.PurgeSigns) {
	if keeps {
		s.KeysBefore, s.Keys = max(d.keys, d.f.log.keysAtOpen.Swap(0)), info.Subjects
	}
	if keeps || d.f.mirrors() || d.f.late.on || d.f.expiredAt(info) != layout.NotOnlyTTLs {
		s.RemovedAudited, s.Removed = d.removed, info.Last-info.Messages
	}
	d.keys = s.Keys
	if s.Keys < s.KeysBefore && (d.fallIsRoutine() || d.markersWereRemoved()) {
		s.KeysBefore = s.Keys
	}
	return s
}

// fallIsRoutine records that the key count has fallen, and reports whether that is left to the routine audit. Cleaners remove
// markers all the time, also those of tables that this fold does not have.
func (d *purgeDetector) fallIsRoutine() bool {
	if time.Since(d.fell) > fallsLast {
		d.falls = 0
	}
	d.falls, d.fell = d.falls+1, time.Now()
	return d.f.late.on || d.falls > routineFalls
}

// markersWereRemoved reports whether the bucket has a recent record of a removal of markers, as fold bucket compact
// writes. That explains a fall of the key count.
func (d *purgeDetector) markersWereRemoved() bool {
	log := trim.LogOf(d.f.cfg.Watcher)
	if log == nil {
		return false
	}

	state, err := log.LocalState(d.f.ctx)
	return err == nil && state.Early.UpTo != 0 && state.EarlyAge < trim.Life
}

// canPurge reports whether the bucket allows purges. It assumes so until the settings are read.
func (d *purgeDetector) canPurge() bool {
	r := d.f.log.markerRules()
	return r.Purge || r.Delete || r.Rollup
}

// act requests the audit that a verdict calls for.
func (d *purgeDetector) act(v protocol.PurgeVerdict, removed uint64, info kv.LogInfo, keeps bool) {
	routine := d.slotReached() && v == protocol.PurgePossible
	if v == protocol.PurgeNone || routine && d.onlyReservedChanged(info) {
		d.removed, d.quiet = removed, info
		return
	}
	if !routine && v != protocol.PurgeSeen {
		return
	}
	d.removed, d.quiet = removed, info
	d.f.audits.now.Store(routine)
	if !routine {
		d.f.log.purgeSeen.raise(layout.AnyRevision)
	}
	in := machine.RetentionRead{AuditReasons: kv.AuditMarkers, Head: info.Last}
	if routine && !keeps { // it is no reason to doubt the kept rows
		in = machine.RetentionRead{Audit: true}
	}
	d.f.post(input{in})
}

// maxReservedReads bounds the requests of onlyReservedChanged. An audit is about as cheap as more would be.
const maxReservedReads = 2 * protocol.FenceKeys

// onlyReservedChanged reports whether the log has removed nothing but the library's own messages since the quiet reading. That
// holds if it has as many other messages as then, and neither it nor the fold has a newer one.
func (d *purgeDetector) onlyReservedChanged(now kv.LogInfo) bool {
	log, then := d.f.logHas.Seeker, d.quiet
	isSameLog := now.Created.Equal(then.Created) && now.Last >= then.Last
	if log == nil || !isSameLog || now.Messages-now.Reserved != then.Messages-then.Reserved {
		return false
	}
	if d.f.newestRow.Load() > then.Last { // it may have been purged since
		return false
	}
	for rev, reads := then.Last, 0; rev < now.Last; reads++ {
		e, err := log.EntryFrom(d.f.ctx, rev+1)
		if err != nil || !kv.Reserved(e.Key) || reads == maxReservedReads {
			return false
		}
		rev = e.Version.Seq()
	}
	return true
}

// slotReached reports whether it is this node's turn for a routine audit. A turn that is not needed passes, so that the first
// write after a quiet time does not find every node due.
func (d *purgeDetector) slotReached() bool {
	every, now := d.f.auditEvery(), time.Now()
	if every <= 0 {
		return false
	}
	// The interval grows with the fleet, so the first turn is a share of it.
	due := d.slot.Add(time.Duration(d.phase * float64(every)))
	if last := d.f.Status().Audit; last != nil && last.Ended.Add(every).After(due) {
		due = last.Ended.Add(every) // no audit starts earlier, so an earlier request would only show as pending
	}
	if now.Before(due) {
		return false
	}
	d.slot, d.phase = now.Add(-now.Sub(due)%every), 1
	return true
}

// waitCaughtUp is bounded because the revision may belong to a log that the fold no longer follows.
func (f *Follower) waitCaughtUp(revision uint64) error {
	ctx, cancel := context.WithTimeout(f.ctx, purgePoll)
	defer cancel()
	return f.waitCursor(ctx, revision)
}

func (d *purgeDetector) noteAgeLimit(limit int64) {
	if limit > 0 && (d.ageLimit == 0 || limit < d.ageLimit) {
		d.ageLimit = limit
	}
}

func (d *purgeDetector) tooYoungToAgeOut(r store.Record, info kv.LogInfo) bool {
	if info.ServerTime.IsZero() {
		return false
	}

	policy := eviction.Of(info.Retention)
	return policy.TooYoungToAgeOut(time.Duration(d.ageLimit), r.UnixNano, info.ServerTime.UnixNano())
}

// oldestRow returns the lowest revision in a sample of the rows for which counts is true, or 0. Rows outside the scope are
// left out: nothing updates them, so their age is no sign of a purge.
func oldestRow(ctx context.Context, g store.Getter, scope kv.Scope, counts func(string, store.Record) bool) (oldest uint64, err error) {
	n := 0
	err = store.EachRow(ctx, g, scope, func(key string, r store.Record) (bool, error) {
		if rev := r.Version.Seq(); rev != 0 && (oldest == 0 || rev < oldest) && counts(key, r) {
			oldest = rev
		}
		n++
		return n%purgeSample != 0, nil
	})
	return oldest, err
}

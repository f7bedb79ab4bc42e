package follower

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/typedfold/fold/internal/machine"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

const (
	// purgePoll is the time between checks for a purge. A shorter AuditEvery lowers it, down to a second.
	purgePoll = 10 * time.Second
	// purgeSample is how many rows one check reads for each prefix of the scope.
	purgeSample = 256
)

// purgeDetector finds messages that an operator removed after the fold applied them.
type purgeDetector struct {
	f       *Follower
	keys    uint64    // the log's key count at the previous check
	removed uint64    // the log's count of removed messages when the last audit was requested
	due     time.Time // of the next routine audit
	// ageLimit is the lowest one seen, in nanoseconds, or 0. Rows that it evicted stay evicted when the limit is raised.
	ageLimit int64
}

// detectPurges requests audits until the loop ends: when it sees a purge, and once per AuditEvery while one is possible.
func (f *Follower) detectPurges() {
	d := purgeDetector{f: f}
	d.noteAgeLimit(f.log.getIdentity().AgeLimit)
	poll := purgePoll
	if every := f.auditEvery(); every > 0 {
		poll = max(min(poll, every), time.Second)
		d.due = time.Now().Add(rand.N(every))
	}
	f.every(poll, func() { _ = d.check() }) // the watch and the commits report a failing server or store
}

func (d *purgeDetector) check() error {
	f := d.f
	if !d.canPurge() {
		return nil
	}
	info, err := f.cfg.Watcher.Info(f.ctx)
	if err != nil || info.Created.UnixNano() != f.log.getIdentity().CreatedUnixNano {
		return err
	}
	d.noteAgeLimit(f.log.getIdentity().AgeLimit)
	d.noteAgeLimit(info.Retention.AgeLimit.Nanoseconds())
	f.log.read(info) // a lost watch must not resume across a limit
	// Once the limit is removed, the rows that it evicted would look purged, to an audit and to a running repair.
	if protocol.HasEvicted(info.Retention.Protocol()) {
		f.post(event{in: machine.RetentionRead{Evicted: true}})
	}
	if !d.canPurge() { // this was the first read of the settings
		return nil
	}
	if err := f.waitCaughtUp(info.Last); err != nil {
		return err
	}
	snap, err := f.cfg.Store.Snapshot()
	if err != nil {
		return err
	}
	keeps := !info.Retention.EvictsCurrentValues && !info.Retention.Unknown && !snap.Cursor().SeenEvicting
	signs := protocol.PurgeSigns{First: info.First}
	signs.OldestRow, err = oldestRow(f.ctx, snap, f.cfg.Scope, func(r store.Record) bool { return keeps || d.tooYoungToAgeOut(r, info) })
	if err = errors.Join(err, snap.Close()); err != nil {
		return err
	}
	// An audit that is under way may have listed the bucket before the purge, and would clear a new mark. The counts keep the
	// evidence for the next check.
	if f.repairs.auditing.Load() {
		return nil
	}
	if keeps {
		signs.KeysBefore, signs.Keys = max(d.keys, f.log.keysAtOpen.Swap(0)), info.Subjects
		signs.RemovedAudited, signs.Removed = d.removed, info.Last-info.Messages
	}
	d.keys = signs.Keys
	d.act(protocol.CheckPurge(signs), signs.Removed, info.Last)
	return nil
}

// canPurge reports whether the bucket allows purges. It assumes so until the settings are read.
func (d *purgeDetector) canPurge() bool {
	r := d.f.log.markerRules()
	return r.Purge || r.Delete || r.Rollup
}

// act requests the audit that a verdict calls for.
func (d *purgeDetector) act(v protocol.PurgeVerdict, removed, head uint64) {
	f := d.f
	if last := f.Status().Audit; last != nil {
		if next := last.Ended.Add(f.auditEvery()); next.After(d.due) {
			d.due = next // no audit starts earlier, so an earlier request would only show as pending
		}
	}
	routine := v == protocol.PurgePossible && f.auditEvery() > 0 && !time.Now().Before(d.due)
	if !routine && v != protocol.PurgeSeen {
		return
	}
	d.removed, d.due = removed, time.Now().Add(f.auditEvery())
	f.repairs.auditNow.Store(routine)
	f.post(event{in: machine.RetentionRead{AuditReasons: kv.AuditMarkers, Head: head}})
}

// waitCaughtUp is bounded because the revision may belong to a log that the fold no longer follows.
func (f *Follower) waitCaughtUp(revision uint64) error {
	ctx, cancel := context.WithTimeout(f.ctx, purgePoll)
	defer cancel()
	return f.WaitApplied(ctx, revision)
}

func (d *purgeDetector) noteAgeLimit(limit int64) {
	if limit > 0 && (d.ageLimit == 0 || limit < d.ageLimit) {
		d.ageLimit = limit
	}
}

func (d *purgeDetector) tooYoungToAgeOut(r store.Record, info kv.LogInfo) bool {
	limit := info.Retention.AgeLimit.Nanoseconds()
	return !info.ServerTime.IsZero() && protocol.GapHoldsNoEviction(protocol.GapAge{
		AgeOnly: limit > 0, MaxAge: limit, Noted: d.ageLimit, WrittenAt: r.UnixNano, Now: info.ServerTime.UnixNano(),
	})
}

// oldestRow returns the lowest revision in a sample of the rows for which counts is true, or 0. Rows outside the scope are
// left out: nothing updates them, so their age is no sign of a purge.
func oldestRow(ctx context.Context, g store.Getter, scope kv.Scope, counts func(store.Record) bool) (oldest uint64, err error) {
	prefixes := scope.List()
	if scope.IsAll() {
		prefixes = []string{""}
	}
	for _, prefix := range prefixes {
		n := 0
		err := store.Each(ctx, g, store.WithPrefix(store.AppendKey(nil, store.SpaceData, prefix)), func(it store.Iterator) (bool, error) {
			value, err := it.Value()
			if err != nil {
				return false, err
			}
			r, err := store.ParseRecord(value)
			if err != nil {
				return false, err
			}
			if rev := r.Version.Seq(); rev != 0 && (oldest == 0 || rev < oldest) && counts(r) {
				oldest = rev
			}
			n++
			return n < purgeSample, nil
		})
		if err != nil {
			return 0, err
		}
	}
	return oldest, nil
}

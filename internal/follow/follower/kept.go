package follower

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// This file is about kept rows: those that the log has evicted, and that the store still has.

// MayGetKeptRows reports whether the store may yet get rows that the log has already evicted. That is so until an open
// watch has shown that no repair is needed, while the follower is far behind that watch, while a mirror lacks its
// origin, and until the peers have been asked. A pending audit does not count, since it can last for good.
//
// Call it before reading the store: a repair commits its rows before it ends.
func (f *Follower) MayGetKeptRows() bool {
	s, latest := f.Status(), f.log.latest.Load()
	if s.Filling {
		return true
	}
	policy := f.policy(latest.info.Retention, s.Cursor)

	if s.Phase != machine.PhaseWatching {
		settingsUnread := latest.at.IsZero()
		return settingsUnread || policy.HasKeptRows()
	}

	if latest.info.Mirror && !latest.info.Connected { // a write can reach the origin minutes before the mirror does
		return policy.HasKeptRows()
	}

	var behind time.Duration
	if !s.BehindSince.IsZero() {
		behind = time.Since(s.BehindSince)
	}
	return policy.HasKeptRows() && policy.Outran(s.Cursor.Revision(), behind)
}

// KeepsRows reports whether a table may keep rows that the log lacks. It is false until the log has been read.
func (f *Follower) KeepsRows() bool {
	if f.cfg.Owned != nil { // every table has an owner or drops rows
		return false
	}
	return !f.log.latest.Load().at.IsZero() && f.keepsRowsAt(f.Status().Cursor)
}

// keepsRowsAt reports whether a limit or a TTL may leave the store with rows that the log lacks.
func (f *Follower) keepsRowsAt(cursor kv.Cursor) bool {
	policy := f.policy(f.Retention(), cursor)
	return policy.HasKeptRows() || (f.cfg.Tables.Outlives != nil && policy.ByTTL())
}

// KeepsEvictedRows reports whether a table may keep rows that a max age or a size limit has evicted.
func (f *Follower) KeepsEvictedRows() bool {
	return f.KeepsRows() && f.Policy(f.Retention()).HasKeptRows()
}

// Policy returns how a log with these settings evicts, with what the fold has seen of its earlier ones.
func (f *Follower) Policy(r kv.Retention) eviction.Policy { return f.policy(r, f.Status().Cursor) }

func (f *Follower) policy(r kv.Retention, cursor kv.Cursor) eviction.Policy {
	return eviction.Of(r).Remembering(cursor).OnceBounded(f.fill.wasBounded.Load())
}

// noteBounded records a reading that makes fillState.wasBounded true, and reports whether it is the first.
func (f *Follower) noteBounded(known kv.LogIdentity, log kv.LogInfo) (first bool) {
	policy := eviction.Of(log.Retention)
	mayEvictUnnoticed := policy.ByTTL() // a TTL hides the max age in the identity's floor
	hasEvicted := (policy.Bounded() && (policy.HasEvicted() || mayEvictUnnoticed)) ||
		eviction.EvictedUnderRemovedLimit(known, log.Retention)
	return f.cfg.Owned == nil && hasEvicted && !f.fill.wasBounded.Swap(true)
}

// ExpectEviction records that a limit is about to evict a row of the store. The limit may be removed again before the
// next reading, and the row would then look purged.
func (f *Follower) ExpectEviction() {
	if !f.fill.wasBounded.Swap(true) {
		f.post(input{machine.RetentionRead{Evicted: true}})
		f.post(recordsChanged{})
	}
}

// Reading returns the latest reading of the log, and when it arrived. That time is zero if there is none.
func (f *Follower) Reading() (kv.LogInfo, time.Time) {
	latest := f.log.latest.Load()
	return latest.info, latest.at
}

// ReadLog takes a new reading.
func (f *Follower) ReadLog(ctx context.Context) (kv.LogInfo, error) {
	r, err := f.readLog(ctx)
	if err != nil {
		return kv.LogInfo{}, err
	}
	return r.info, nil
}

// Committed returns how many updates the follower has committed, and their size.
func (s *Status) Committed() (updates, bytes uint64) { return s.updates, s.bytes }

// IsWatching reports whether a watch is open on the log that the rows come from.
func (s *Status) IsWatching() bool {
	return s.Phase == machine.PhaseWatching && s.watch != nil && !s.logChanged
}

// KeptTables returns the tables that keep evicted rows.
func (f *Follower) KeptTables() []kept.Table { return f.cfg.KeptTables }

// StoresRow reports whether the store keeps an evicted row at key. It does so for a key of no table too, unless a peer
// drops that.
func (f *Follower) StoresRow(key string) bool {
	return f.cfg.Tables.KindOf(key) != protocol.RowMirrored && !f.isDroppedByPeer(key)
}

// CheckChoice returns a *kept.ChoiceError if the latest reading shows a limit for which a table has no choice.
func (f *Follower) CheckChoice() error {
	return kept.CheckChoice(f.cfg.Unchosen, f.log.latest.Load().info)
}

// Unchosen returns Config.Unchosen.
func (f *Follower) Unchosen() []kept.Table { return f.cfg.Unchosen }

// expiryRisk is the earliest server time at which a row that outlives its TTL needs a marker, among the rows that were
// committed since it was last taken. It is 0 for none.
type expiryRisk struct{ atomic.Int64 }

// noteExpiries adds committed updates to that time.
func (f *Follower) noteExpiries(updates []kv.Update) {
	for i := range updates {
		u := &updates[i]
		if u.Op != kv.OpPut || u.TTL <= 0 || !f.outlivesTTL(u.Key) {
			continue
		}
		begins := kept.ExpiryRiskBegins(u.UnixNano, u.Lifetime())
		for was := f.expiries.Load(); (was == 0 || begins < was) && !f.expiries.CompareAndSwap(was, begins); {
			was = f.expiries.Load()
		}
	}
}

// TakeExpiryRisk returns the expiryRisk, and resets it.
func (f *Follower) TakeExpiryRisk() int64 { return f.expiries.Swap(0) }

// PurgeSeen returns layout.Facts.PurgeSeen.
func (f *Follower) PurgeSeen() uint64 { return f.log.purgeSeen.get() }

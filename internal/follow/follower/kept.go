package follower

import (
	"strings"
	"time"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// This file is about kept rows: those that the log has evicted, and that the store still has.

// MayGetKeptRows reports whether the store may yet get rows that the log has already evicted. That is so until an open
// watch has shown that no repair is needed, while the follower is far behind that watch, while a mirror lacks its
// origin, and while a peer has named such a row. A pending audit does not count, since it can last for good.
//
// Call it before reading the store: a repair commits its rows before it ends.
func (f *Follower) MayGetKeptRows() bool {
	if f.Lack() != nil {
		return true
	}
	s, latest := f.Status(), f.log.latest.Load()
	policy := latest.policy().Remembering(s.Cursor)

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

// KeepsRows reports whether a table may keep rows that the log lacks. known is false until the log has been read.
func (f *Follower) KeepsRows() (keeps, known bool) {
	if f.cfg.Owned != nil { // every table has an owner or drops rows
		return false, true
	}
	latest := f.log.latest.Load()
	known = !latest.at.IsZero()
	return known && latest.policy().Remembering(f.Status().Cursor).HasKeptRows(), known
}

// HasSource reports whether the fold uses artifacts, as of the latest reading.
func (f *Follower) HasSource() bool {
	if !eviction.IsStandby(f.cfg.Repair.Source) {
		return f.cfg.Repair.Source != nil
	}
	keeps, _ := f.KeepsRows()
	return keeps
}

// TablePatterns returns the key patterns of the tables that keep evicted rows, and of those that drop them.
func (f *Follower) TablePatterns() (kept, dropped []string) {
	return f.cfg.KeptTables, strings.Fields(f.cfg.MirroredID)
}

// StoresRow reports whether the store keeps an evicted row at key. It does so for a key of no table too, unless some
// table drops its rows.
func (f *Follower) StoresRow(key string) bool { return f.cfg.Tables.KindOf(key) == protocol.RowKept }

// LacksRow reports whether a table would keep a row at key, and the store is known to have none.
func (f *Follower) LacksRow(key string) bool {
	if f.cfg.Keeps == nil || !f.cfg.Keeps(key) || !f.cfg.Scope.Contains(key) {
		return false
	}
	_, found, err := store.RowHeader(f.cfg.Store, key)
	return !found && err == nil
}

// attachedSource is a repair.Source that works with its follower.
type attachedSource interface{ Attach(*Follower) }

// SetLack records that a peer keeps rows which the store lacks. nil ends that.
func (f *Follower) SetLack(l *kept.Lack) { f.lack.Store(l) }

// Lack returns what SetLack has recorded.
func (f *Follower) Lack() *kept.Lack { return f.lack.Load() }

// PurgedSecret returns the revision of the last purge of a secret that this follower has committed, or 0.
func (f *Follower) PurgedSecret() uint64 { return f.purgedSecret.Load() }

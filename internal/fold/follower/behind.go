package follower

import (
	"time"

	"github.com/typedfold/fold/internal/machine"
)

// MayGetKeptRows reports whether the store may yet get rows that the log has already evicted. That is so until an open
// watch has shown that no repair is needed, while the follower is far behind that watch, and while a mirror lacks its
// origin. A pending audit does not count, since it can last for good.
//
// Call it before reading the store: a repair commits its rows before it ends.
func (f *Follower) MayGetKeptRows() bool {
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

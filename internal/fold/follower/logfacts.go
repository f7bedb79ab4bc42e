package follower

import "time"

// originPatience is how long readings must show a mirror without its origin. A single one may have met a reconnect.
const originPatience = 5 * time.Second

// setLatest records a reading of the cursor's log.
func (l *logState) setLatest(r *reading) {
	if r.info.Mirror && !r.info.Connected {
		l.silentSince.CompareAndSwap(nil, &r.at)
	} else {
		l.silentSince.Store(nil)
	}
	l.latest.Store(r)
}

// OriginLostSince returns since when the routine readings of the log have shown a mirror without its origin, or zero.
func (f *Follower) OriginLostSince() time.Time {
	latest, since := f.log.latest.Load(), f.log.silentSince.Load()
	if since == nil || latest.at.Sub(*since) < originPatience {
		return time.Time{}
	}
	return *since
}

// FenceLacksBatches reports whether the latest reading shows a fence record in a log that allows no atomic batches.
func (f *Follower) FenceLacksBatches() bool {
	info := &f.log.latest.Load().info
	return info.Fenced && !info.Batches
}

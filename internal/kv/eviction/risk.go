package eviction

import (
	"sync"
	"time"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// keptUpLife is the life that counts for a watch which has kept up, unless the max age is lower. Such a watch has an
// open request, so it gets a message before a TTL can end. But an idle watch renews its watermark only with a probe.
const keptUpLife = time.Minute

// Risk is the strictest policy among all readings since a watch opened. Raising or removing a limit does not bring back
// what it evicted, so only Reset lowers it. The zero value has no risk. It is safe for concurrent use.
type Risk struct {
	mu       sync.Mutex
	possible bool
	floor    kv.Floor
	maxAge   time.Duration // Unlimited for none
	sizes    Sizes
}

// Reset starts over with the reading at which a watch opens.
func (k *Risk) Reset(r kv.Retention) {
	k.mu.Lock()
	defer k.mu.Unlock()

	k.possible = Of(r).Evicts()
	k.floor = Of(r).Floor()
	k.maxAge = maxAgeOf(r)
}

// Note adds a later reading.
func (k *Risk) Note(r kv.Retention) {
	k.mu.Lock()
	defer k.mu.Unlock()

	k.possible = k.possible || Of(r).Evicts()
	k.floor = lowest(k.floor, Of(r).Floor())
	k.maxAge = min(k.maxAge, maxAgeOf(r))
}

// NoteLargest adds the bound on the size of a message, from a reading with that last revision. See Sizes.Note.
func (k *Risk) NoteLargest(size, last uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.sizes.Note(size, last)
}

// NoteTTL adds that a message has a TTL.
func (k *Risk) NoteTTL() { k.Note(kv.Retention{EvictsCurrentValues: true, EvictsInside: true}) }

func maxAgeOf(r kv.Retention) time.Duration {
	if r.MaxAge > 0 {
		return r.MaxAge
	}
	return Unlimited
}

// Possible reports whether any reading allowed an eviction.
func (k *Risk) Possible() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.possible
}

// MaxAge returns the lowest max age, or Unlimited.
func (k *Risk) MaxAge() time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.maxAge
}

// Floor returns the lowest floor, which is zero if any reading had none.
func (k *Risk) Floor() kv.Floor {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.floor
}

// Gap returns the gap after a revision of the watch. writtenAt is as in Gap.
func (k *Risk) Gap(after uint64, writtenAt int64) Gap {
	k.mu.Lock()
	defer k.mu.Unlock()
	return Gap{After: after, WrittenAt: writtenAt, Floor: k.sizes.After(after, k.floor)}
}

// TooYoung reports whether time alone shows that nothing was evicted which was written after writtenAt. Both are
// server times in Unix nanoseconds, or 0 if unknown.
func (k *Risk) TooYoung(writtenAt, now int64) bool {
	g := k.Gap(0, writtenAt)
	return !hasSizeLimit(g.Floor) && g.Young(now)
}

// Judge returns whether the log may have evicted a message in a gap that the open watch has met. keptUp is true if the
// watch has had no lag and no interruption since the cursor.
func (k *Risk) Judge(g Gap, keptUp bool, log kv.LogInfo) Verdict {
	if !protocol.LiveGapIsExpiry(k.Possible(), g.After, log.First) {
		return NotEvicted
	}

	g.Floor = lowest(g.Floor, Of(log.Retention).Floor())
	if keptUp && g.Floor.Life > 0 {
		g.Floor.Life = max(g.Floor.Life, min(k.MaxAge(), maxAgeOf(log.Retention), keptUpLife))
	}

	now := unixNano(log.ServerTime)
	if !g.Young(now) {
		return MayBeEvicted
	}
	return g.judgeSize(log, !keptUp && g.MayBeCompacted(now))
}

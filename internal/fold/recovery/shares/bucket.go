package shares

import (
	"slices"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// IsRestored reports whether the bucket was restored from a backup or has lost only its newest writes, and was not
// started afresh. Somebody may have done that on purpose. oldest is the time of its oldest message, or zero, and
// written that of the last message that the asking node has applied.
func (s Survey) IsRestored(oldest time.Time, written int64) bool {
	if s.Log.Last == 0 {
		return false
	}

	hasOldMessage := !oldest.IsZero() && oldest.UnixNano() <= max(written, s.LastWritten())

	// Writers may have replaced all messages of a backup. But a stream that has lost its files begins again at 1.
	isSameLog := slices.ContainsFunc(s.In(Waits), func(n Node) bool { return n.Log == s.Log.Created.UnixNano() })
	return hasOldMessage || (isSameLog && s.Log.First > 1)
}

// messageOverhead is about what the server stores for a conditional write, besides its key and its value.
const messageOverhead = 160

// Room returns how large a bucket that discards old values must be for some writes, whose keys and values have size
// bytes. It leaves a tenth free for the writers until the nodes have switched. Any other bucket fits.
func Room(log kv.LogInfo, writes, size uint64) (need uint64, fits bool) {
	withSpare := func(n uint64) uint64 { return n + n/9 }
	need = withSpare(log.Bytes + size + writes*(messageOverhead+uint64(len(log.Bucket))))

	hasBytes := log.MaxBytes == 0 || need <= log.MaxBytes
	hasMessages := log.MaxMessages == 0 || withSpare(log.Messages+writes) <= log.MaxMessages
	return need, hasBytes && hasMessages
}

// MayHaveEvicted reports whether a limit of the bucket may have removed messages since it was created.
func MayHaveEvicted(log kv.LogInfo) bool {
	maxAge := log.Retention.MaxAge
	isOlder := maxAge > 0 && log.ServerTime.Sub(log.Created) > maxAge
	return log.First > 1 && (isOlder || discards(log))
}

// discards reports whether the bucket evicts its oldest messages when it is full.
func discards(log kv.LogInfo) bool { return log.MaxBytes > 0 || log.MaxMessages > 0 }

// switchTime is how long the nodes may need to switch to the bucket after a comparison.
const switchTime = 10 * time.Minute

// Lifetime returns how long the rows of a share last at least, once it is written. A run writes those again that a max
// age would evict sooner.
func Lifetime(maxAge time.Duration) time.Duration { return min(maxAge/2, switchTime) }

// keptUntil returns Entry.KeptUntil for a share that has just been written.
func keptUntil(log kv.LogInfo) int64 {
	maxAge := log.Retention.MaxAge
	switch {
	case discards(log):
		return max(log.ServerTime.UnixNano(), 1)
	case maxAge <= 0:
		return 0
	}

	until := log.ServerTime.Add(Lifetime(maxAge))
	if firstEviction := log.Began.Add(maxAge); firstEviction.After(until) {
		until = firstEviction
	}
	return max(until.UnixNano(), 1)
}

package eviction

import (
	"time"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// This file judges a gap that a mirror's own state excuses. A mirror skips what its origin has evicted by size, and can
// keep older messages meanwhile. So after an outage, only the origin's state shows whether the gap is a loss.

// InContact is the age up to which a watermark shows that a mirror has had no outage since.
const InContact = 3 * time.Second

// MirrorMayHide reports whether the log is a mirror whose origin may have evicted a message of the gap by size.
func (g Gap) MirrorMayHide(mirror kv.LogInfo) bool {
	if !mirror.Mirror || !Of(mirror.Retention).BySize() || mirror.Last <= g.After {
		return false
	}

	hadNoOutage := mirror.Lag == 0 && mirror.ServerTime.Sub(time.Unix(0, g.WrittenAt)) <= InContact
	return !mirror.Connected || (!hadNoOutage && !g.TooFewToFill(mirror))
}

// JudgeOrigin returns the verdict of a mirror's origin on an eviction by size. It ignores the gap's age, for which the
// mirror's own state is enough.
func (g Gap) JudgeOrigin(origin kv.LogInfo) Verdict {
	if !Of(origin.Retention).BySize() || protocol.ResumeWindowOK(g.After, origin.First) {
		return NotEvicted
	}

	g.Floor.Life = Unlimited
	origin.Retention.Floor.Life = Unlimited
	return g.Judge(origin)
}

// MirrorSuggestsKept reports whether the mirror's messages reach back to the start of the gap. That is the best sign
// that the gap was not evicted if the origin can't be read, or has keys that the mirror leaves out.
func (g Gap) MirrorSuggestsKept(mirror kv.LogInfo) bool {
	return protocol.ResumeWindowOK(g.After, mirror.First)
}

package eviction

import (
	"time"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// CanResume reports whether a watch that is opened with req skips only overwritten values at the start of the log.
// It does not compare the log's identity, and does not see behind a message that pins the first revision.
func CanResume(req kv.OpenRequest, log kv.LogInfo) bool { return JudgeResume(req, log) != MayBeEvicted }

// JudgeResume returns the verdict behind CanResume.
func JudgeResume(req kv.OpenRequest, log kv.LogInfo) Verdict {
	reopen := protocol.Reopen{
		Cursor: req.After.Revision(), First: log.First,
		Evicts: Of(log.Retention).Evicts(), Lost: req.Lost.Nanoseconds(),
	}
	if protocol.ReopenIsWhole(reopen) {
		return NotEvicted
	}
	return gapAfter(req).Judge(log)
}

func gapAfter(req kv.OpenRequest) Gap {
	floor := req.Known.Floor
	if limit := time.Duration(req.Known.AgeLimit); limit > 0 {
		floor = kv.Floor{Life: limit, Bytes: Unlimited, Messages: Unlimited}
	}
	return Gap{After: req.After.Revision(), WrittenAt: WrittenAt(req), Floor: floor}
}

// Noted returns a log's identity with the limits of the reading at which a watch opens.
func Noted(id kv.LogIdentity, r kv.Retention) kv.LogIdentity {
	id.AgeLimit = r.AgeLimit.Nanoseconds()
	id.Floor = r.Floor
	return id
}

// Lowered returns a log's identity with the limits of a later reading, where those are lower.
func Lowered(id kv.LogIdentity, r kv.Retention) kv.LogIdentity {
	id.Floor = lowest(gapAfter(kv.OpenRequest{Known: id}).Floor, Of(r).Floor())
	id.AgeLimit = min(id.AgeLimit, r.AgeLimit.Nanoseconds())
	if id.AgeLimit > 0 { // that implies the floor
		id.Floor = kv.Floor{}
	}
	return id
}

// EvictedUnderRemovedLimit reports whether a log may have evicted a value under a max age or a size limit that its
// identity has noted, and that it no longer has. The first eviction may have come after the last reading that showed
// it.
func EvictedUnderRemovedLimit(known kv.LogIdentity, r kv.Retention) bool {
	floor := gapAfter(kv.OpenRequest{Known: known}).Floor
	isOfMarkers := floor.Life == r.Floor.Life // in a history, the server raises each TTL to that of the markers
	hadMaxAge := floor.Life > ShortestTTL && floor.Life != Unlimited && !isOfMarkers
	wasBounded := floor != kv.Floor{} && (hadMaxAge || hasSizeLimit(floor))
	return wasBounded && !Of(r).Bounded() && !r.Unknown && r.First > 1
}

// ArtifactResumes is CanResume for the watch after an artifact with this cursor and identity.
func ArtifactResumes(cursor kv.Cursor, known kv.LogIdentity, log kv.LogInfo) bool {
	return CanResume(AfterArtifact(kv.OpenRequest{After: cursor, Known: known}, log.Retention), log)
}

// AfterArtifact completes the request for the watch after an artifact. A manifest has no floor, so the log's present
// one counts until a restore has read that of the artifact's store.
func AfterArtifact(req kv.OpenRequest, r kv.Retention) kv.OpenRequest {
	if req.Known.Floor == (kv.Floor{}) {
		req.Known.Floor = r.Floor
	}
	return req
}

// BoundsAfter returns the bounds against which an artifact with this cursor and identity is checked. If a watch can
// resume after the cursor, they begin no later than that watch.
func BoundsAfter(cursor kv.Cursor, known kv.LogIdentity, log kv.LogInfo) protocol.LogBounds {
	bounds := protocol.LogBounds{Log: unixNano(log.Created), First: log.First, Last: log.Last}

	hasGap := !protocol.ResumeWindowOK(cursor.Revision(), log.First)
	if hasGap && ArtifactResumes(cursor, known, log) {
		bounds.First = cursor.Revision() + 1
	}
	return bounds
}

// YoungUntil returns the server time up to which ArtifactResumes takes a gap for overwritten values. Call it only
// while that returns true. ok is false if time does not matter.
func YoungUntil(cursor kv.Cursor, known kv.LogIdentity, r kv.Retention) (_ time.Time, ok bool) {
	g := gapAfter(AfterArtifact(kv.OpenRequest{After: cursor, Known: known}, r))
	life := min(g.Floor.Life, Of(r).Floor().Life)
	if life == Unlimited {
		return time.Time{}, false
	}
	return time.Unix(0, g.WrittenAt).Add(life / 2), true
}

// FirstForConsumer returns the first revision of a log as a new consumer after cursor finds it. first is from the
// stream's state, and delivered from the consumer's. The server silently starts a consumer past removed messages, which
// first may not show yet.
func FirstForConsumer(cursor, first, delivered uint64) uint64 {
	if protocol.ConsumerStartsAt(cursor, delivered) {
		return first
	}
	return max(first, delivered+1)
}

// AgedOutBehindPin returns the first revision of a gap that may have aged out behind a permanent message, or 0. Such a
// message, as a fence record is, keeps the log's first revision from advancing. firstWritten is the time of that
// revision, and lifetime looks one up.
func AgedOutBehindPin(g Gap, log kv.LogInfo, firstWritten int64, lifetime func(uint64) protocol.Lifetime) uint64 {
	if !Of(log.Retention).ByAge() || !log.Markers.MessageTTL {
		return 0
	}
	return protocol.PinnedGap(protocol.Pinned{
		Cursor: g.After, First: log.First, Last: log.Last, MaxAge: log.Retention.MaxAge.Nanoseconds(),
		WrittenAt: max(g.WrittenAt, firstWritten), Now: unixNano(log.ServerTime),
	}, lifetime)
}

// WrittenAt returns a server time before which nothing after the cursor was written: the later of the watermark and
// the time of the cursor's message. It falls back to the last sample up to the cursor, a weaker bound, and then to 0.
func WrittenAt(req kv.OpenRequest) int64 {
	at := unixNano(req.After.Written())
	if req.Stood.Revision == req.After.Revision() {
		at = max(at, req.Stood.UnixNano)
	}
	if at != 0 {
		return at
	}

	var last kv.Sample
	for _, s := range req.Known.Samples {
		if s.Revision <= req.After.Revision() && s.Revision > last.Revision {
			last = s
		}
	}
	return last.UnixNano
}

// unixNano returns 0 for the zero time.
func unixNano(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixNano()
}

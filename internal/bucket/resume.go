package bucket

import (
	"time"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// This file decides whether a watch can resume after a cursor, and so whether an artifact is usable. Take a bucket
// with max_age whose other rows have aged out:
//
//	revision 7   beat = 1    ◄ the cursor of an artifact; overwritten
//	revision 8   beat = 2    overwritten
//	revision 9   beat = 3    the bucket's first revision
//
// The first revision is past the cursor, as it would be if revision 8 had been evicted. Only the time shows the
// difference: if revision 7 is young, revision 8 can't have aged out. A size limit or a TTL can evict a message of any
// age, so a bucket with either has no such proof.

// CanResume reports whether a watch that is opened with req skips only overwritten values at the start of the log.
// It does not compare the log's identity, and does not see behind a message that pins the first revision.
func CanResume(req kv.OpenRequest, log kv.LogInfo) bool {
	reopen := protocol.Reopen{
		Cursor: req.After.Revision(), First: log.First,
		Evicts: log.Retention.EvictsCurrentValues, Lost: req.Lost.Nanoseconds(),
	}
	gap := protocol.GapAge{
		AgeOnly: log.Retention.AgeLimit > 0, MaxAge: log.Retention.AgeLimit.Nanoseconds(), Noted: req.Known.AgeLimit,
		WrittenAt: WrittenAt(req), Now: unixNano(log.ServerTime),
	}
	return protocol.ReopenIsWhole(reopen) || protocol.GapHoldsNoEviction(gap)
}

// BoundsAfter returns the bounds against which an artifact with this cursor and identity is checked. If a watch can
// resume after the cursor, they begin no later than that watch.
func BoundsAfter(cursor kv.Cursor, known kv.LogIdentity, log kv.LogInfo) protocol.LogBounds {
	bounds := protocol.LogBounds{Log: unixNano(log.Created), First: log.First, Last: log.Last}

	hasGap := !protocol.ResumeWindowOK(cursor.Revision(), log.First)
	if hasGap && CanResume(kv.OpenRequest{After: cursor, Known: known}, log) {
		bounds.First = cursor.Revision() + 1
	}
	return bounds
}

// YoungUntil returns the server time up to which CanResume takes a gap after the cursor for overwritten values.
// It has a meaning only while CanResume does so.
func YoungUntil(req kv.OpenRequest, r kv.Retention) time.Time {
	return time.Unix(0, WrittenAt(req)+min(r.AgeLimit.Nanoseconds(), req.Known.AgeLimit)/2)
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

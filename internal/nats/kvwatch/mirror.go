package kvwatch

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// This file judges the gaps of a mirror. Take one that is cut off from a bucket that evicts:
//
//	revision 7   a = 1       ◄ the mirror's last revision, and the cursor
//	revision 8   delete a    evicted at the origin before the link is back
//	revision 9   b = 1       copied next
//
// The mirror skips revision 8, as it would one that was overwritten. Its own state hides the loss twice. Its clock
// shows that 7 was the last revision a moment ago, so the gap looks young. And it may still have revision 7, which in
// any other log proves that nothing later was evicted by size.
//
// So a mirror's watermark is the time at which it last heard from its origin. And under a size limit, the origin is
// asked about a gap that may come from an outage.
//
// A filtered mirror is not compared with its origin, since its missing revisions may belong to other keys.

// watermarkOf returns a time before which nothing after the log's head was written, or 0 if that is unknown. An origin
// sends its mirrors a heartbeat every second.
func watermarkOf(info *jetstream.StreamInfo) int64 {
	if info.Config.Mirror == nil || info.TimeStamp.IsZero() {
		return kvstream.Nanos(info.TimeStamp)
	}
	if m := info.Mirror; m != nil && m.Active >= 0 && m.Lag == 0 {
		return kvstream.Nanos(info.TimeStamp.Add(-m.Active))
	}
	return 0
}

// watermark is watermarkOf for the log of an open watch.
//
// If a fence record pins the origin's first revision, a mirror that comes back does not skip what was evicted until the
// next write arrives. Until then it looks current. So after an outage of half of the max age, the watermark waits for
// the origin to confirm that it ends where the mirror does.
func (w *watch) watermark(info *jetstream.StreamInfo) int64 {
	heard, c := watermarkOf(info), &info.Config
	mayBePinned := c.Mirror != nil && c.MaxAge > 0 && c.AllowMsgTTL && !kvstream.IsFiltered(c)
	if !mayBePinned || heard == 0 {
		return heard
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if heard-max(w.in.heard, w.in.last.nano) <= c.MaxAge.Nanoseconds()/2 {
		w.in.heard = heard
		return heard
	}

	mayAsk := w.background != nil && w.in.lost == nil && time.Since(w.in.originAskedAt) >= originPauseFirst
	if mayAsk {
		w.in.originAskedAt = time.Now()
		w.workers.Go(func() { w.confirmEnd(info, heard) })
	}
	return 0
}

// confirmEnd lets the watermark advance again if the origin has no later revision than the mirror. A node that may not
// ask has only the mirror's word.
func (w *watch) confirmEnd(info *jetstream.StreamInfo, heard int64) {
	origin, err := w.src.readOrigin(w.background, info)
	hasNoAccess := errors.Is(err, nats.ErrPermissionViolation) || errors.Is(err, nats.ErrNoResponders)
	if endsAlike := err == nil && origin.Last <= info.State.LastSeq; !endsAlike && !hasNoAccess {
		return
	}

	w.mu.Lock()
	w.in.heard = max(w.in.heard, heard)
	w.mu.Unlock()
	w.offerHead(&mark{rev: info.State.LastSeq, nano: heard})
}

// originEvicted reports whether the origin of a mirror may have evicted by size in a gap that the mirror's own state
// excuses. It belongs to the reader.
func (w *watch) originEvicted(ctx context.Context, gap eviction.Gap, info *jetstream.StreamInfo) bool {
	mirror := w.stream.LogInfo(info)
	if mirror.Last <= w.gaps.originKept || !gap.MirrorMayHide(mirror) {
		return false
	}
	if mirror.Filtered {
		return !gap.MirrorSuggestsKept(mirror)
	}

	origin, err := w.src.readOrigin(ctx, info)
	if err != nil {
		return !gap.MirrorSuggestsKept(mirror)
	}

	verdict := gap.JudgeOrigin(origin)
	if verdict == eviction.MayBeEvicted {
		return true
	}

	// After an outage the mirror was behind, even if the watch was not. An idle watch's watermark is a probe old.
	hadOutage := mirror.ServerTime.Sub(time.Unix(0, gap.WrittenAt)) > w.probeInterval()+2*eviction.InContact
	if verdict == eviction.UnlessPurged && hadOutage {
		w.out.suspect = max(w.out.suspect, origin.First-1)
	}

	w.gaps.originKept = mirror.Last
	return false
}

// contactProbeEvery is the probe interval that keeps a watermark within eviction.InContact, although a probe can be
// late and the mirror hears from its origin only once a second.
const contactProbeEvery = eviction.InContact / 2

// needsRecentContact reports whether the watch would have to ask a mirror's origin about ordinary gaps, unless its
// watermark is recent. Under a scope, each write of another key leaves a gap.
func (w *watch) needsRecentContact() bool {
	asksOrigin := w.info.Mirror && !w.info.Filtered && eviction.Of(w.info.Retention).BySize()
	return asksOrigin && !w.req.Scope.IsAll() && w.req.OnGap != kv.GapIgnored
}

// originReads pauses the reads of an origin after one has failed, as all do if the node lacks the permission.
type originReads struct {
	mu       sync.Mutex
	origin   *Source
	failures int
	next     time.Time
	err      error // of the last one
}

var errCutOff = errors.New("the mirror is cut off from its origin")

// readOrigin returns the state of a mirror's origin, or why that can't be read now. It sends no request for a mirror
// that is cut off.
func (src *Source) readOrigin(ctx context.Context, mirror *jetstream.StreamInfo) (kv.LogInfo, error) {
	r := &src.originReads
	r.mu.Lock()
	defer r.mu.Unlock()
	if !src.stream.LogInfo(mirror).Connected {
		return kv.LogInfo{}, errCutOff
	}
	if time.Now().Before(r.next) {
		return kv.LogInfo{}, r.err
	}

	ctx, cancel := context.WithTimeout(ctx, originWait)
	defer cancel()
	info, err := r.read(ctx, src.bucket, mirror.Config.Mirror)
	if err != nil {
		r.next = time.Now().Add(backoff.Shorten(backoff.Double(originPauseFirst, r.failures, originPauseLast)))
		r.failures++
		r.err = err
		return kv.LogInfo{}, err
	}

	r.failures = 0
	return r.origin.stream.LogInfo(info), nil
}

func (r *originReads) read(
	ctx context.Context, b Bucket, mirror *jetstream.StreamSource,
) (*jetstream.StreamInfo, error) {
	if r.origin == nil {
		origin, err := b.OpenOrigin(ctx, mirror)
		if err != nil {
			return nil, err
		}
		r.origin = origin
	}
	return r.origin.stream.API.StreamInfo(ctx, r.origin.stream.Name)
}

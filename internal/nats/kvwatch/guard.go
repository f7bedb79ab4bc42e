package kvwatch

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// This file decides whether a gap between the revisions of an open watch is a loss. Take a bucket with max_age:
//
//	revision 7   a = 1    ◄ the last update that a slow watch has returned
//	revision 8   b = 1    ages out before its delivery, so the bucket's first revision becomes 9
//	revision 9   c = 1    delivered next
//
// JetStream steps from 7 to 9 without an error, just as it does when 8 was overwritten. But here no newer value of key b
// follows. Without a check the cursor would move to 9, and the fold would lack that key without knowing it.
//
// So the watch holds revision 9 back and reads the bucket's first revision. That is past 8, so the watch ends with a
// *kv.ExpiredError, unless OpenRequest.OnGap says otherwise. A gap is no loss if the bucket evicts nothing, or if
// package eviction shows that the missing messages were overwritten.

const (
	// guardPace is the minimum interval between checks of the log's first revision. Updates after a gap wait for one.
	guardPace = 20 * time.Millisecond
	// settingsPace is the minimum interval at which a busy watch checks that its gaps are still harmless.
	settingsPace = time.Second
)

// gapCheck paces the checks of the log's first revision. It belongs to the reader.
type gapCheck struct {
	checkedAt time.Time
	clock     serverClock   // from the last check
	hold      time.Duration // how long the buffered updates must wait for the next
	// originKept is a revision of a mirror up to which its origin has shown that no gap is a loss.
	originKept uint64
}

// serverClock is a server time that was not yet reached at a local time.
type serverClock struct {
	nano  int64
	local time.Time
}

// now returns an upper bound of the server's time, or 0 if it is unknown.
func (c serverClock) now() int64 {
	if c.nano == 0 {
		return 0
	}
	return c.nano + time.Since(c.local).Nanoseconds()
}

// mustGuard reports whether a gap before rev may be a loss. Gaps are expected in a re-list up to its initial head, and
// a listing may omit messages that are removed while it runs.
func (w *watch) mustGuard(rev uint64) bool {
	ignored := w.req.OnGap == kv.GapIgnored && w.risk.Possible()
	return !w.listing && !ignored && (!w.relist || rev > w.info.Last)
}

// planGuardLocked returns whether the buffered updates need a check now, or else how long they must wait for one. If the gap
// is harmless under the last known settings, they pass, and the check happens later.
func (w *watch) planGuardLocked() (check bool, hold time.Duration) {
	if !w.in.gapped || !w.mustGuard(w.in.last.rev) {
		return false, 0
	}
	since, nodes := time.Since(w.gaps.checkedAt), int(w.nodes.Load())
	switch {
	case !w.risk.Possible() || w.risk.TooYoung(w.gapBase().nano, max(w.gaps.clock.now(), w.in.last.nano)):
		return since >= pace.Interval(settingsPace, pace.Poll, nodes), 0
	case w.in.lost != nil:
		return true, 0
	}
	return true, pace.Interval(guardPace, pace.Guard, nodes) - since
}

// gapBase returns the position after which a gap may be a loss.
func (w *watch) gapBase() mark {
	base := w.out.returned
	if w.relist {
		base.advance(w.info.Last, w.headNano)
	}
	return base
}

// guard checks the log's first revision before updates after a gap are returned, so that evicted messages cause an
// expiry instead of being skipped. The check is exact for the whole bucket. In a filtered watch other keys leave gaps
// too, so it assumes a loss whenever the first revision has passed the last one returned.
func (w *watch) guard(ctx context.Context) error {
	if !w.mustGuard(w.out.end.rev) {
		return nil
	}
	ctx, cancel := w.stream.Deadline(ctx)
	defer cancel()
	asked := time.Now()
	info, err := w.bounds(ctx)
	switch {
	case err == errReplaced:
		return &lostError{bucket: w.stream.Bucket, why: "the bucket was re-created"}
	case err != nil:
		return &lostError{bucket: w.stream.Bucket, why: "a gap in the revisions can't be checked", err: err}
	}
	w.gaps.checkedAt, w.gaps.clock = time.Now(), serverClock{kvstream.Nanos(info.TimeStamp), asked}
	return w.overrun(ctx, info, asked, !w.out.behind && !w.out.lagged)
}

// overrun returns a *kv.ExpiredError if retention may have evicted messages after the last revision returned, or for a
// re-list after its initial head. asked is when now was requested, and keptUp is as in kv.Delivery. OpenRequest.OnGap
// can replace the error.
func (w *watch) overrun(ctx context.Context, now *jetstream.StreamInfo, asked time.Time, keptUp bool) error {
	if w.req.OnGap == kv.GapIgnored {
		return nil
	}
	base := w.gapBase()
	var err error = &kv.ExpiredError{Bucket: w.stream.Bucket, Cursor: kv.CursorAt(base.rev), First: now.State.FirstSeq}
	gap := w.risk.Gap(base.rev, base.nano)
	verdict := w.risk.Judge(gap, keptUp, w.stream.LogInfo(now))
	clock := serverClock{kvstream.Nanos(now.TimeStamp), asked}
	if verdict == eviction.UnlessPurged && (!keptUp || w.lapsedSince(base.nano, clock)) {
		w.out.suspect = max(w.out.suspect, now.State.FirstSeq-1)
	}
	if verdict != eviction.MayBeEvicted && !w.originEvicted(ctx, gap, now) {
		err = w.src.checkPinned(ctx, now, kv.CursorAt(base.rev), base.nano)
	}
	if w.req.OnGap == kv.GapReported && errors.Is(err, kv.ErrCursorExpired) {
		w.out.skipped, err = true, nil
	}
	return err
}

// lapsedSince reports whether the watch may have been without an open request after a server time.
func (w *watch) lapsedSince(nano int64, clock serverClock) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.in.lapsedAt.IsZero() && clock.nano+w.in.lapsedAt.Sub(clock.local).Nanoseconds() > nano
}

// checkPinned returns an *kv.ExpiredError if something after the cursor may have aged out behind a permanent message.
// Nothing after the cursor was written before writtenAt.
func (src *Source) checkPinned(
	ctx context.Context, info *jetstream.StreamInfo, cursor kv.Cursor, writtenAt int64,
) (err error) {
	lifetime := func(rev uint64) (life protocol.Lifetime) {
		if err == nil && rev != 0 {
			life, err = src.lifetime(ctx, rev)
		}
		return life
	}

	after := eviction.Gap{After: cursor.Revision(), WrittenAt: writtenAt}
	gap := eviction.AgedOutBehindPin(after, src.stream.LogInfo(info), kvstream.Nanos(info.State.FirstTime), lifetime)
	switch {
	case err != nil:
		return &lostError{bucket: src.stream.Bucket, why: "a gap in the revisions can't be checked", err: err}
	case gap != 0:
		return &kv.ExpiredError{Bucket: src.stream.Bucket, Cursor: cursor, First: gap + 1}
	}
	return nil
}

func (src *Source) lifetime(ctx context.Context, rev uint64) (protocol.Lifetime, error) {
	msg, found, err := src.stream.Read(ctx, jsclient.MsgGetRequest{Seq: rev})
	if !found {
		return protocol.LifetimeOver, err
	}
	if kvstream.TTLOf(msg.Headers()) < 0 {
		return protocol.LifetimeForever, nil
	}
	return protocol.LifetimeLimited, nil
}

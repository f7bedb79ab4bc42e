package node

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/reader"
)

// Retention removes whole frames from the start of a log, and never the last one. Each frame has the stream's whole
// state, so this needs no leader, and any number of nodes may do it at once.

// retained is what a node knows of a log's retention. It tells without a request whether a frame may be due.
type retained struct {
	usage jslog.Usage // the latest
	// firstEnds is a lower bound for the newest timestamp in the first frame, in milliseconds of Unix time.
	firstEnds int64
	// sized is set if the limits of records and bytes were applied to the log that usage describes.
	sized bool
}

// observe takes a newer Usage, and forgets what it outdates.
func (r *retained) observe(u jslog.Usage) {
	replaced := u.Creation != r.usage.Creation || u.Removed < r.usage.Removed || u.LastSeq < r.usage.LastSeq
	if replaced {
		*r = retained{}
	}
	if u.LastSeq != r.usage.LastSeq || u.Retention != r.usage.Retention {
		r.sized = false
	}
	r.usage = u
}

// ageDue reports whether a frame may have exceeded the max age. clock is Options.Now.
func (r *retained) ageDue(clock func() time.Time) bool {
	maxAge := r.usage.Retention.MaxAge
	if maxAge <= 0 || r.usage.Frames <= 1 {
		return false
	}

	cutoff := timeBy(clock).Add(-maxAge)
	allYoung := clock == nil && r.usage.Oldest.After(cutoff) // another clock is not comparable with that of NATS
	return !allYoung && r.firstEnds < cutoff.UnixMilli()
}

// sizeDue reports whether a frame may be beyond the limit of records or bytes.
func (r *retained) sizeDue() bool {
	limits := r.usage.Retention
	overBytes := limits.MaxBytes > 0 && r.usage.Bytes > limits.MaxBytes
	return !r.sized && r.usage.Frames > 1 && (limits.MaxRecords > 0 || overBytes)
}

func (r *retained) due(clock func() time.Time) bool { return r.ageDue(clock) || r.sizeDue() }

func timeBy(clock func() time.Time) time.Time {
	if clock != nil {
		return clock()
	}
	return time.Now()
}

// apply removes the frames that are due. It sends no request if none can be.
func (r *retained) apply(ctx context.Context, log *jslog.Log, clock func() time.Time) (err error) {
	var byAge, byRecords, byBytes uint64
	if r.ageDue(clock) {
		if byAge, err = r.overAge(ctx, log, timeBy(clock).Add(-r.usage.Retention.MaxAge)); err != nil {
			return err
		}
	}
	if r.sizeDue() {
		if byRecords, err = overRecords(ctx, log, r.usage); err != nil {
			return err
		}
		if byBytes, err = overBytes(ctx, log, r.usage); err != nil {
			return err
		}
	}

	if before := max(byAge, byRecords, byBytes); before > 1 {
		if err := log.PurgeBefore(ctx, before); err != nil {
			return err
		}
	}
	r.sized = true
	return nil
}

// overAge returns the log sequence before which all records are older than cutoff, or 0. It searches the log only if
// the first frame is due.
func (r *retained) overAge(ctx context.Context, log *jslog.Log, cutoff time.Time) (uint64, error) {
	first, err := log.From(ctx, 1)
	if err != nil || first.Seq == 0 {
		return 0, err
	}
	f, err := frame.Parse(first.Payload)
	if err != nil {
		return 0, fmt.Errorf("frame at log sequence %d: %w", first.Seq, err)
	}

	r.firstEnds = f.After().Timestamp
	if r.firstEnds >= cutoff.UnixMilli() {
		return 0, nil
	}
	return reader.FrameAt(ctx, log, cutoff.UnixMilli())
}

// overRecords returns the log sequence before which frames can be removed so that at least MaxRecords remain, or 0.
func overRecords(ctx context.Context, log *jslog.Log, u jslog.Usage) (uint64, error) {
	limit := u.Retention.MaxRecords
	if limit == 0 {
		return 0, nil
	}

	first, tail, err := reader.Bounds(ctx, log)
	if err != nil || tail.SeqNum <= first.SeqNum || tail.SeqNum-first.SeqNum <= limit {
		return 0, err
	}
	seq, _, err := reader.FrameOf(ctx, log, tail.SeqNum-limit)
	return seq, err
}

// overBytes returns the log sequence before which frames can be removed so that at least MaxBytes remain, or 0.
func overBytes(ctx context.Context, log *jslog.Log, u jslog.Usage) (uint64, error) {
	limit := u.Retention.MaxBytes
	frameBytes := func(u jslog.Usage) uint64 { return u.Bytes - min(u.Bytes, log.ControlBytes()) }
	if limit == 0 || frameBytes(u) <= limit {
		return 0, nil
	}

	// The total is read after the first size. An earlier one might count frames that another node has removed since,
	// and as many bytes again would go.
	var before, left uint64
	var failed error
	err := log.Sizes(ctx, func(seq, bytes uint64) bool {
		if before == 0 {
			u, failed = log.Usage(ctx)
			left = frameBytes(u)
		}
		before = seq
		if failed != nil || left < limit+bytes {
			return false
		}
		left -= bytes
		return true
	})
	return before, cmp.Or(failed, err)
}

// idlePause returns how often to ask about each of so many idle streams: five of them in each interval, but each at
// least once in 60 intervals.
func idlePause(streams int, interval time.Duration) time.Duration {
	return time.Duration(min(max(streams/5, 1), 60)) * interval
}

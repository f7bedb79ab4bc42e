package node

import (
	"context"
	"fmt"
	"slices"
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

	cutoff := r.cutoff(clock)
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

// cutoff returns the time before which records have exceeded the max age. Without a given clock it goes by the earlier
// of this machine's and that of NATS, so that one fast clock removes nothing early.
func (r *retained) cutoff(clock func() time.Time) time.Time {
	now := time.Now().Add(-r.usage.Ahead)
	if clock != nil {
		now = clock()
	}
	return now.Add(-r.usage.Retention.MaxAge)
}

// apply removes the frames that are due. It sends no request if none can be.
func (r *retained) apply(ctx context.Context, log *jslog.Log, clock func() time.Time) (err error) {
	var byAge, byRecords, byBytes uint64
	sized := true
	if r.ageDue(clock) {
		if byAge, err = r.overAge(ctx, log, r.cutoff(clock)); err != nil {
			return err
		}
	}
	if r.sizeDue() {
		if byRecords, err = overRecords(ctx, log, r.usage); err != nil {
			return err
		}
		if byBytes, sized, err = overBytes(ctx, log, r.usage); err != nil {
			return err
		}
	}

	if before := max(byAge, byRecords, byBytes); before > 1 {
		if err := log.PurgeBefore(ctx, before); err != nil {
			return err
		}
	}
	r.sized = sized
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

const (
	// maxCounts is how often overBytes counts if purges overtake it. The next round then tries again.
	maxCounts = 3
	// maxCounted bounds the frames of one count, and so its memory to 16 MiB.
	maxCounted = 1 << 20
)

// sizedLog is the part of a jslog.Log that overBytes reads.
type sizedLog interface {
	ControlBytes() uint64
	Sizes(ctx context.Context, take func(seq, bytes uint64) bool) error
	From(ctx context.Context, seq uint64) (jslog.Stored, error)
	Usage(ctx context.Context) (jslog.Usage, error)
}

type frameSize struct{ seq, bytes uint64 }

// overBytes returns the log sequence before which frames can be removed so that at least MaxBytes remain, or 0. Unless
// it reports complete, more frames may be due.
func overBytes(ctx context.Context, log sizedLog, u jslog.Usage) (before uint64, complete bool, err error) {
	for range maxCounts {
		excess := excessBytes(log, u)
		if excess == 0 {
			return 0, true, nil
		}

		sizes, err := oldestSizes(ctx, log, excess)
		if err != nil {
			return 0, false, err
		}
		if len(sizes) > 0 && sizes[0].bytes > excess {
			return 0, true, nil
		}

		// A purge during the count makes it skip frames, but none that is still in the log. So only the sizes from the
		// current first frame on are used. The total is read last: a purge in between then leaves too much, never too
		// little.
		first, err := log.From(ctx, 1)
		if err != nil {
			return 0, false, err
		}
		now, err := log.Usage(ctx)
		if err != nil {
			return 0, false, err
		}

		if before, complete = cutAt(sizes, first.Seq, excessBytes(log, now)); before > 0 {
			return before, complete && now.Removed == u.Removed, nil
		}
		u = now
	}
	return 0, false, nil
}

// excessBytes returns a lower bound for the bytes of frames beyond MaxBytes.
func excessBytes(log sizedLog, u jslog.Usage) uint64 {
	limit := u.Retention.MaxBytes
	frames := u.Bytes - min(u.Bytes, log.ControlBytes())
	if limit == 0 || frames <= limit {
		return 0
	}
	return frames - limit
}

// oldestSizes returns the sizes of the oldest frames, up to the one with which their sum exceeds excess.
func oldestSizes(ctx context.Context, log sizedLog, excess uint64) (sizes []frameSize, err error) {
	var sum uint64
	err = log.Sizes(ctx, func(seq, bytes uint64) bool {
		sizes = append(sizes, frameSize{seq, bytes})
		sum += bytes
		return sum <= excess && len(sizes) < maxCounted
	})
	return sizes, err
}

// cutAt returns the last log sequence in sizes before which the frames from first on have at most excess bytes, and
// whether the frame there must remain. It returns 0 if first is not in sizes.
func cutAt(sizes []frameSize, first, excess uint64) (before uint64, complete bool) {
	start := slices.IndexFunc(sizes, func(f frameSize) bool { return f.seq == first })
	if start < 0 {
		return 0, false
	}

	for _, f := range sizes[start:] {
		if f.bytes > excess {
			return f.seq, true
		}
		excess -= f.bytes
	}
	return sizes[len(sizes)-1].seq, false
}

// idlePause returns how often to ask about each of so many idle streams: five of them in each interval, but each at
// least once in 60 intervals.
func idlePause(streams int, interval time.Duration) time.Duration {
	return time.Duration(min(max(streams/5, 1), 60)) * interval
}

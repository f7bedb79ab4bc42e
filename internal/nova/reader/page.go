package reader

import (
	"context"

	"github.com/typedfold/fold/internal/nova/jslog"
)

const (
	// maxPage is the largest limit for which a read is a page. Other reads use a consumer that reads far ahead.
	maxPage = 100_000
	// maxPageGets is how many frames a page fetches one by one after its first. For more, a consumer is cheaper.
	maxPageGets = 2
)

// page says how a read gets its frames. The zero value is for a read that is not a page.
type page struct {
	frames   []jslog.Stored // all of them, if they are few
	estimate jslog.Estimate // otherwise their number and size, if known
}

// planPage fetches the frames of a read that ends within a few of them, and otherwise estimates their size. It leaves
// missing and damaged frames to the consumer.
func (r *run) planPage(ctx context.Context, l Log, at place) (page, error) {
	if !r.paged || r.next.SeqNum >= r.tail {
		return page{}, nil
	}

	stored := at.frame.Stored
	first, end := extent(stored)
	stop := r.next.SeqNum + r.left
	if r.since > 0 {
		stop = end + r.left // the page may begin anywhere in the frame
	}
	if r.follow && stop > r.tail {
		return page{}, nil
	}
	stop = min(stop, r.tail)

	frames := []jslog.Stored{stored}
	size := uint64(len(stored.Payload))
	for gets := uint64(maxPageGets); end < stop; gets-- {
		records := end - first
		tooFar := records > 0 && stop-end > gets*records
		if gets == 0 || tooFar {
			perRecord := uint64(len(stored.Payload))/max(records, 1) + 1
			after := func(payload []byte) int64 { return framesUntil(stop, payload) }
			return page{estimate: jslog.Estimate{
				Frames: int64(len(frames)) + after(stored.Payload),
				Bytes:  int64(size + (stop-end)*perRecord),
				After:  after,
			}}, nil
		}

		var err error
		if stored, err = l.From(ctx, stored.Seq+1); err != nil || stored.Seq == 0 {
			return page{}, err
		}
		previous := end
		if first, end = extent(stored); first != previous {
			return page{}, nil
		}
		frames = append(frames, stored)
		size += uint64(len(stored.Payload))
	}
	return page{frames: frames}, nil
}

// framesUntil returns how many more frames like this one it takes to reach the record number stop.
func framesUntil(stop uint64, payload []byte) int64 {
	first, end := extent(jslog.Stored{Payload: payload})
	if end >= stop {
		return 0
	}

	records := max(end-first, 1)
	return int64((stop - end + records - 1) / records)
}

// consume returns an iterator from a log sequence, which reads ahead as far as the page is expected to need.
func (p page) consume(ctx context.Context, l Log, seq uint64) (*jslog.Frames, error) {
	if p.estimate.Frames == 0 {
		return l.Frames(ctx, seq)
	}
	return l.FramesFor(ctx, seq, p.estimate)
}

package bulk

import (
	"cmp"
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/sys/jitter"
)

// Single reads are sent in rounds. Small rounds are slow over a long link. But a server drops a connection for which it
// has queued too many bytes, and on a narrow link the last replies of a large round would time out.
//
// The size of a reply is known only once it has come. So the reads are sent in a random order, and a round has at most
// twice the reads of the previous one. Many large values in one round then follow some in an earlier round, which keep
// it small.
const (
	minReads, maxReads = 16, 512
	// roundBytes limits a round of more than minReads, as if each of its replies were as large as the largest so far.
	roundBytes = 512 << 10
	// replyBytes estimates a reply without its key and value.
	replyBytes = 300
	// A round that takes roundDelay longer than the quickest one is followed by a smaller one.
	roundDelay = 500 * time.Millisecond
)

// ReadEach calls read for each i below n, several at once, until one fails. read makes one request, and returns the
// bytes of the key and value in its reply.
func ReadEach(ctx context.Context, n int, read func(ctx context.Context, i int) (size int, err error)) error {
	left := make([]int, n)
	for i := range left {
		left[i] = i
	}
	jitter.Shuffle(left)

	for r := (rounds{reads: minReads}); len(left) > 0; {
		sizes, began := make([]int, min(r.reads, len(left))), time.Now()
		g, ctx := errgroup.WithContext(ctx)
		for j, i := range left[:len(sizes)] {
			g.Go(func() (err error) {
				sizes[j], err = read(ctx, i)
				return err
			})
		}
		if err := g.Wait(); err != nil {
			return err
		}
		left = left[len(sizes):]
		r.adapt(slices.Max(sizes), time.Since(began))
	}
	return nil
}

// rounds chooses the number of reads in each round.
type rounds struct {
	reads    int
	largest  int
	quickest time.Duration
}

// adapt sets reads after a round, given the size of its largest reply and its duration.
func (r *rounds) adapt(size int, took time.Duration) {
	r.largest, r.quickest = max(r.largest, size), min(cmp.Or(r.quickest, took), took)
	next := 2 * r.reads
	if took > r.quickest+roundDelay {
		next = r.reads / 2
	}
	r.reads = max(minReads, min(next, maxReads, roundBytes/(r.largest+replyBytes)))
}

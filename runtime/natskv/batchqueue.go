package natskv

import (
	"context"
	"fmt"

	"github.com/typedfold/fold/internal/bucket"
	"github.com/typedfold/fold/internal/nats/jsclient"
)

// This file lets a backlog of batches drain. By default a stream takes 50 open batches from all clients together, and
// refuses the first message of any other. A batch that is refused so joins a queue, and so do new ones until that is
// empty. A process that stays within the server's limit never waits here.

// maxOpenBatches limits the batches that have left the queue, and have not yet sent their last message.
const maxOpenBatches = 40

// noteNoRoom records that the server has too many open batches. The write then goes on until its deadline.
func (s *batchWrite) noteNoRoom() {
	s.foundNoRoom = true
	s.call.refused = 0
}

// awaitSlot waits for a slot if batches are queuing. A fence record goes ahead, since an election may depend on it.
//
// A batch keeps its slot while the server refuses it. That bounds the retries while other clients take up the room.
func (s *batchWrite) awaitSlot(ctx context.Context) error {
	b := s.b
	isCrowded := s.foundNoRoom || len(b.openBatches) > 0
	if !isCrowded || s.hasSlot || s.fences {
		return nil
	}

	select {
	case b.openBatches <- struct{}{}:
		s.hasSlot = true
	case <-ctx.Done():
		err := fmt.Errorf("wait behind other batches, of which the server takes only a few at once: %w", ctx.Err())
		return bucket.NotWritten(jsclient.AsBucketError(b.name, b.api.WithDialFailure(err)))
	}

	// Once the link is quick again, a single write needs no batch.
	read, _ := bucket.FenceReadOf(ctx)
	if later := b.sawNoRecord.Load(); later != nil && read.LinkHasRecovered(*later) && s.call.lost == nil {
		return bucket.ErrReadAgain
	}
	return nil
}

func (s *batchWrite) releaseSlot() {
	if s.hasSlot {
		s.hasSlot = false
		<-s.b.openBatches
	}
}

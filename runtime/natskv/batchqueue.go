package natskv

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsclient"
)

// This file lets a backlog of batches drain. By default a stream takes 50 open batches from all clients together, and
// refuses the first message of any other. A batch that is refused so joins a queue, and so do new ones until that is
// empty. A process that stays within the server's limit never waits here.

// defaultOpenBatches limits the batches that have left the queue, and have not yet sent their last message.
const defaultOpenBatches = 40

// dropWait limits how long an abandoned batch takes up a slot, since the server's reply may be lost.
const dropWait = 2 * time.Second

// openBatchLimit returns the number of slots for a process that had this many open batches when one was refused. It
// leaves a fifth to other clients. The count is rough, so it must be well above the server's default to matter.
func openBatchLimit(open int) int {
	if open < 2*defaultOpenBatches {
		return defaultOpenBatches
	}
	return open * 4 / 5
}

// noteNoRoom records that the server has too many open batches. The write then goes on until its deadline.
func (s *batchWrite) noteNoRoom() {
	s.foundNoRoom = true
	s.call.refused = 0
	if s.call.rest > 0 { // a batch of one message has not counted the others
		s.b.openBatches.SetLimit(openBatchLimit(s.othersOpen))
	}
}

// incompleteMeansNoRoom reports whether the stream leader may refuse a first message as "incomplete" because it has too
// many open batches. The cached version may be that of an earlier leader, so it can't rule that out.
func (b *Bucket) incompleteMeansNoRoom(ctx context.Context) bool {
	if !jsclient.ReportsTooManyBatches(&b.stream.Settings.Load().Config) {
		return true
	}
	info, err := b.stream.ReadSettings(ctx)
	return err == nil && !jsclient.ReportsTooManyBatches(&info.Config)
}

// reserveUntilDropped counts an abandoned batch as open until the stream has refused a copy of its closing message.
//
// One replica with file storage creates and syncs files for each batch. Callers that give up early never reach the
// server's limit, so they could otherwise pile up any amount of that work ahead of all other writes.
func (b *Bucket) reserveUntilDropped(ctx context.Context, closing *nats.Msg) {
	config := &b.stream.Settings.Load().Config
	if config.Replicas > 1 || config.Storage != jetstream.FileStorage {
		return
	}

	release := b.openBatches.Reserve()
	go func() {
		defer release()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), dropWait)
		defer cancel()
		ctx, stop := b.api.WhileConnected(ctx)
		defer stop()

		_, _ = b.api.Conn.RequestMsgWithContext(ctx, closing) // any outcome frees the slot
	}()
}

// awaitSlot waits for a slot if batches are queuing. A fence record goes ahead, since an election may depend on it.
//
// A batch keeps its slot while the server refuses it. That bounds the retries while other clients take up the room.
func (s *batchWrite) awaitSlot(ctx context.Context) error {
	b := s.b
	isCrowded := s.foundNoRoom || b.openBatches.InUse()
	if !isCrowded || s.fences {
		return nil
	}

	hadSlot := s.slot.Held()
	if err := s.slot.Acquire(ctx); err != nil {
		err = fmt.Errorf("wait behind other batches, of which the server takes only a few at once: %w", err)
		return bucket.NotWritten(jsclient.AsBucketError(b.name, b.api.WithDialFailure(err)))
	}
	if hadSlot {
		return nil
	}

	// Once the link is quick again, a single write needs no batch.
	read, _ := bucket.FenceReadOf(ctx)
	if later := b.sawNoRecord.Load(); later != nil && read.LinkHasRecovered(*later) && s.call.lost == nil {
		return bucket.ErrReadAgain
	}
	return nil
}

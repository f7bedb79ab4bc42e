package plan

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/runtime/kv"
)

// sendClaimed is send with the claims of the part's unique values. A bucket that is nearly full has no room for those.
func (w *writer) sendClaimed(ctx context.Context, part []*Change) error {
	if w.Parts == nil || w.cramped {
		return w.send(ctx, part)
	}
	if w.byKey == nil {
		w.byKey = make(map[string]*Change, len(w.Changes))
		for i := range w.Changes {
			w.byKey[w.Changes[i].Key] = &w.Changes[i]
		}
	}
	_, err := w.Parts.Send(ctx, gate.Part{
		Unsent: func() []kv.BatchOp { return opsOf(unsettled(part)) },
		IsOpen: func(key string) bool { return w.byKey[key] != nil && !w.byKey[key].isSettled() },
		Send:   func(ctx context.Context) (kv.Version, error) { return kv.Version{}, w.send(ctx, unsettled(part)) },
	})
	return err
}

// send sends the changes, and records the answers. It returns nil if all are stored.
func (w *writer) send(ctx context.Context, part []*Change) error {
	if len(part) > 0 && part[0].Unit != 0 {
		return w.sendUnits(ctx, part)
	}
	if w.Atomic && len(part) > 1 {
		return w.sendBatch(ctx, part)
	}
	if w.busy {
		return w.sendSingly(ctx, part)
	}
	if err := w.sendPipelined(ctx, part); !errors.Is(err, bulk.ErrNeedsBatch) {
		return err
	}
	if w.batchLimit == 0 || len(part) == 1 {
		return w.sendSingly(ctx, part)
	}
	for batch := range slices.Chunk(part, w.batchLimit) {
		if err := w.sendBatch(ctx, batch); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) sendBatch(ctx context.Context, part []*Change) error {
	last, err := w.gate(w.Fenced).SendBatch(ctx, opsOf(part))
	for i, c := range part {
		w.record(c, last.Seq()-uint64(len(part)-1-i), err)
	}
	return err
}

// sendPipelined returns bulk.ErrNeedsBatch if the bucket has no pipeline, or is fenced.
func (w *writer) sendPipelined(ctx context.Context, part []*Change) error {
	if w.has.Bulk == nil || len(part) == 1 {
		return bulk.ErrNeedsBatch
	}
	answers, err := w.gate(w.Fenced).Pipeline(ctx, w.has.Bulk, opsOf(part))
	if err != nil {
		return err
	}
	return w.recordAll(part, answers)
}

func (w *writer) sendSingly(ctx context.Context, part []*Change) error {
	answers := make([]bulk.Answer, len(part))
	g, failed := errgroup.WithContext(ctx) // writes in flight outlast a failure, so that they are counted
	g.SetLimit(requests)
	for i, c := range part {
		g.Go(func() error {
			if failed.Err() != nil {
				answers[i].Err = kv.ErrNotWritten
				return nil
			}
			if answers[i] = w.sendWithStatus(ctx, c); errors.Is(answers[i].Err, kv.ErrConflict) {
				return nil
			}
			return answers[i].Err
		})
	}
	_ = g.Wait() // answers has the errors
	return w.recordAll(part, answers)
}

// statusAttempts limits the writes of one call of sendWithStatus.
const statusAttempts = 32

// sendWithStatus sends a change, and sends it again while only a newer status is in its way. Each write directly follows its
// read, so that it fits between two writes of a busy controller.
func (w *writer) sendWithStatus(ctx context.Context, c *Change) bulk.Answer {
	for n := 1; ; n++ {
		version, err := w.gate(w.Fenced).Send(ctx, c.Op())
		answer := bulk.Answer{Revision: version.Seq(), Err: err}
		if !c.keepsStatus || n == statusAttempts || !errors.Is(answer.Err, kv.ErrConflict) {
			return answer
		}
		entry, err := w.bucket.Entry(ctx, c.Key)
		now := storedOf(&entry.Update)
		if err != nil || !c.onlyStatusChanged(&now) || w.takeStatus(c, &now) != nil {
			return answer // settle reads the key again, and reports the cause
		}
	}
}

func opsOf(part []*Change) []kv.BatchOp {
	ops := make([]kv.BatchOp, len(part))
	for i, c := range part {
		ops[i] = c.opToSend()
	}
	return ops
}

// opToSend is Op for Write. Whether a plan is sent as a batch depends on its size, so that must not limit a revert.
func (c *Change) opToSend() kv.BatchOp {
	op := c.Op()
	op.Loose = c.Unit == 0
	return op
}

// Op returns the change as a conditional write.
func (c *Change) Op() kv.BatchOp {
	op := kv.BatchOp{Kind: kv.BatchDelete, Key: c.Key, At: kv.Revision(c.Old.Revision), Purge: c.Purge}
	if c.Kind == Delete {
		op.At = bucket.WhileEvicted(op.Kind, op.At)
	} else {
		op.Kind, op.Value, op.Put = kv.BatchUpdate, c.New.Bytes, kv.PutOptions{TTL: max(c.New.TTL, 0), ContentType: c.New.ContentType}
	}
	if c.New.TTL == bulk.TTLNever {
		op.Put.TTL = bulk.TTLNever
	}
	if op.Put.TTL > 0 {
		op.Put.Expires = c.New.Expires
		op.Put.Purge = gate.Outlives(c.Old.At(c.Key), op.Put)
	}
	return op
}

// recordAll records the answers, and returns the first lasting error, or else the first one.
func (w *writer) recordAll(part []*Change, answers []bulk.Answer) (err error) {
	for i, a := range answers {
		w.record(part[i], a.Revision, a.Err)
		if a.Err != nil && (err == nil || w.mayPass(err) && !w.mayPass(a.Err)) {
			err = a.Err
		}
	}
	return err
}

func (w *writer) record(c *Change, revision uint64, err error) {
	switch {
	case err == nil:
		c.State, c.Revision, w.seen = Done, revision, max(w.seen, revision)
	case errors.Is(err, kv.ErrOutcomeUnknown):
		c.State = Unknown
	}
}

// mayPass reports whether a write that failed with err may have been stored, or may be stored at another attempt.
func (w *writer) mayPass(err error) bool {
	return w.isOutage(err) || errors.Is(err, kv.ErrConflict) || errors.Is(err, kv.ErrOutcomeUnknown) ||
		errors.Is(err, kv.ErrNotWritten) || errors.Is(err, kv.ErrBatchAbandoned)
}

// isOutage reports whether err is a timeout or a lost connection.
func (w *writer) isOutage(err error) bool {
	isDisconnect := w.has.Bulk != nil && w.has.Bulk.IsDisconnect(err)
	return isDisconnect || errors.Is(err, context.DeadlineExceeded)
}

package runtime

import (
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/fold/write/plan"
)

var errNilPlan = errors.New("ApplyIn was given no plan; check the error of Plan")

// ApplyIn adds the plan's changes to a batch, so that they are stored together with its other operations, or not at
// all. It adds nothing for an empty plan, which [Batch.Len] shows, and leaves out the changes that are Done.
//
// Commit reports the plan's errors, and then writes nothing:
//
//   - a *LargeChangeError, unless ApplyIn has [Force] or the change is small;
//   - one that matches [ErrConflict] if a row to write is no longer as compared, even if only its status has changed;
//   - [ErrLogReplaced] or [ErrLogRewound] if the bucket was re-created or restored since the plan was made;
//   - a *DuplicateKeyError if the batch has another write of a row that the plan changes;
//   - a *BatchSizeError or an *UnsupportedError if the bucket can't take the batch. Unlike Apply, Commit never writes
//     in parts.
//
// If the batch updates a parent row as the lock of the plan's rows, read the parent before you call Plan. If the batch
// expects a revision that is newer than the plan, Commit first compares the rows again, and reports a conflict if the
// plan has missed a change. After a conflict, start again with a new plan and a new batch.
//
//go:noinline
func (p *Plan[K, V]) ApplyIn(b *Batch, opts ...ApplyOption) {
	if p == nil {
		b.fail(errNilPlan)
		return
	}
	p.w.applyIn(b, p.p, p.log, opts)
}

func (w *writer) applyIn(b *Batch, p *plan.Plan, log logMark, opts []ApplyOption) {
	o := applyOptionsOf(opts)
	err := closedError(w.reader)
	if err == nil && !o.force {
		err = p.CheckSize()
	}
	if err != nil {
		b.fail(fmt.Errorf("apply %s: %w", w.name(), err))
	}

	// The changes are added after an error too, since a caller may skip the Commit of an empty batch.
	var added []*plan.Change
	for i := range p.Changes {
		if change := &p.Changes[i]; change.State != plan.Done {
			added = append(added, change)
		}
	}

	check := func(ctx context.Context) error { return w.checkBatchedPlan(ctx, b, p, log) }
	stored := func() {
		for _, change := range added {
			change.State, change.Revision = plan.Done, b.revisionOf(change.Key)
		}
		if o.progress != nil && len(added) > 0 {
			o.progress(len(p.Changes), len(p.Changes))
		}
	}
	b.addPlan(w, p.Ops(w.indexes), check, stored)
}

// checkBatchedPlan returns an error if a plan that was made in log is out of date in a way that no condition detects.
func (w *writer) checkBatchedPlan(ctx context.Context, b *Batch, p *plan.Plan, log logMark) error {
	if !gate.SameBucket(w.bucket, b.bucket) { // the plan is empty, or Batch.add would have refused it
		return fmt.Errorf("apply %s: %w", w.name(), errBatchBucket)
	}

	err := w.checkPlanLog(log)
	if err == nil {
		err = classified(p.CheckForBatch(ctx, b.newestExpected()))
	}
	if err != nil {
		return fmt.Errorf("apply %s: %w", w.name(), planConflict(w.fold(), log, err))
	}
	return nil
}

package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/kv/diverge"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file applies the rule of lostbucket.go to a fold of a mirror. A mirror survives the loss of its origin, so the
// fold does not stop, but the origin decides its writes.
//
// A write is refused only on evidence of a loss. An origin that lacks a row may also have purged it, and one that can't
// be read shows nothing.

// comparisonWait is how long a write with a sign of a loss waits for a comparison of the mirror with its origin.
const comparisonWait = 5 * time.Second

// checksOrigin reports whether the rule of this file applies to a call.
func (w *writer) checksOrigin(ctx context.Context) bool {
	f := w.fold()
	return f != nil && f.follower.IsMirror() && w.refusesWhenLost(ctx)
}

// checkNotParted returns an error if the mirror is known to have diverged from its origin. It sends no request.
func (w *writer) checkNotParted(ctx context.Context) error {
	if !w.checksOrigin(ctx) {
		return nil
	}
	return w.fold().partedError(kv.ErrLogRewound)
}

// partedError returns nil unless the last comparison has found that the fold's mirror has diverged.
func (f *Fold) partedError(cause error) error {
	s := core.Parting(f).State()
	if s == nil || s.Parted == "" || s.Mirror != f.follower.LogCreated() {
		return nil
	}
	return bucket.NotWritten(&lostOriginError{bucket: f.bucket, cause: cause, remedy: s.Hint})
}

// checkOrigin looks for evidence of a loss, after a read of the origin has not found the message of the fold's row own.
func (f *Fold) checkOrigin(ctx context.Context, own store.Record) error {
	copied := kv.Sample{Revision: f.Cursor().Revision(), UnixNano: own.UnixNano}
	var info kv.LogInfo
	origin, err := bulk.OriginOf(ctx, f.source)
	if err == nil {
		info, err = origin.Info(ctx)
	}
	if err != nil {
		return ifOriginIsMissing(err)
	}

	// Only a comparison finds a loss that the origin's later writes have covered up. It also updates the status.
	loss := diverge.OriginLoss(info, copied)
	if tracker := core.Parting(f); tracker.State() != nil && !info.Mirror {
		within, cancel := context.WithTimeout(ctx, comparisonWait)
		defer cancel()
		tracker.Ask(within)
	}
	if err := f.partedError(cmp.Or(loss, kv.ErrLogRewound)); err != nil || loss == nil {
		return err
	}
	remedy := "write again in a few seconds; if that fails too, run `fold bucket check " + f.bucket + "` at this site"
	return bucket.NotWritten(&lostOriginError{bucket: f.bucket, cause: loss, remedy: remedy})
}

// ifOriginIsMissing refuses a write if err says that the origin does not exist, since the write could reach a new one.
// The write itself deals with any other failure.
func ifOriginIsMissing(err error) error {
	if errors.Is(err, kv.ErrBucketNotFound) {
		return bucket.NotWritten(err)
	}
	return nil
}

// checkCreatesAtOrigin looks for a sign of a loss before ops are sent, if one of them creates a row that the fold has.
// It reads only the newest such row, which any loss of the others has taken too. writerOf returns the writer of an
// operation.
func checkCreatesAtOrigin(ctx context.Context, ops []gate.Op, writerOf func(i int) *writer) (index int, _ error) {
	var newest store.Record
	for i := range ops {
		w := writerOf(i)
		if !isUnreadCreate(&ops[i]) || !w.checksOrigin(ctx) {
			continue
		}
		if own := w.ownRow(ops[i].Key); own.Version.Seq() > newest.Version.Seq() && w.looksLost(ops[i].Key, own, 0) {
			index, newest = i, own
		}
	}
	if newest.Version.IsUnknown() {
		return 0, nil
	}

	f := writerOf(index).fold()
	var last kv.Entry
	origin, err := bulk.OriginOf(ctx, f.source)
	if err == nil {
		last, err = bucket.LastMessage(ctx, origin, ops[index].Key)
	}
	switch {
	case err != nil:
		return index, ifOriginIsMissing(err)
	case last.Version.Seq() < newest.Version.Seq():
		return index, f.checkOrigin(ctx, newest)
	}
	return 0, nil
}

// checkConflictAtOrigin checks the refusal of a write that was made from the mirror's row. own is as in checkRead.
func (w *writer) checkConflictAtOrigin(ctx context.Context, key string, own store.Record, refusal error) error {
	c, ok := errors.AsType[*ConflictError](refusal)
	if !ok || !w.checksOrigin(ctx) || !w.looksLost(key, own, c.Current.Seq()) {
		return nil
	}
	return w.fold().checkOrigin(ctx, own)
}

// checkPlannedAtOrigin is the part of checkPlanned for a mirror.
func (w *writer) checkPlannedAtOrigin(ctx context.Context, p *plan.Plan, cursor uint64) error {
	if !w.checksOrigin(ctx) || p.Log.Mirror {
		return nil
	}
	for i := range p.Changes {
		c := &p.Changes[i]
		if own := w.ownRow(c.Key); own.Version.Seq() <= cursor && w.looksLost(c.Key, own, c.Old.Revision) {
			return w.fold().checkOrigin(ctx, own)
		}
	}
	if p.Log.Last < cursor {
		return w.fold().checkOrigin(ctx, store.Record{})
	}
	return nil
}

type lostOriginError struct {
	bucket, remedy string
	cause          error
}

func (e *lostOriginError) Error() string {
	return fmt.Sprintf("the origin of mirror %q has lost writes that this node has", e.bucket)
}

func (e *lostOriginError) Unwrap() error { return e.cause }

// Hint returns advice for the operator.
func (e *lostOriginError) Hint() string {
	return "Put and Delete still reach the origin; before you replace the mirror, recover the origin as in " +
		"docs/guides/lost-bucket.md; " + e.remedy
}

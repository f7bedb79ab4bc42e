package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// A chunk ends at the first of these limits.
const (
	chunkRows  = 10_000
	chunkBytes = 16 << 20
)

// chunks writes a store's rows as a series of plans, so that memory holds the values of only one. A key that someone
// has written since the listing is left alone.
type chunks struct {
	*pair
	log    kv.LogInfo // before the listing, but Last includes the written chunks
	fenced gate.Fenced
	total  uint64
	// equalConflicts is as in plan.WriteOptions.
	equalConflicts bool

	pending []plan.Change
	bytes   int

	written   uint64
	conflicts []string
}

// newChunks prepares to write total rows. log is the bucket's state before it was listed.
func (x *pair) newChunks(ctx context.Context, log kv.LogInfo, token string, total uint64) (*chunks, error) {
	// The writes expect listed revisions, which mean nothing in another log.
	if now, err := x.bucket.Info(ctx); err != nil || !now.Created.Equal(log.Created) {
		return nil, cmp.Or(err, errors.New("the bucket was re-created after it was listed; nothing was written"))
	}
	fenced, err := x.fence(ctx, token)
	return &chunks{pair: x, log: log, fenced: fenced, total: total}, err
}

// write writes the changes that each passes to add, which copies their values.
func (w *chunks) write(ctx context.Context, each eachChange) error {
	err := each(func(c plan.Change) error {
		c.New.Bytes = bytes.Clone(c.New.Bytes)
		w.pending = append(w.pending, c)
		w.bytes += len(c.New.Bytes)
		if len(w.pending) < chunkRows && w.bytes < chunkBytes {
			return nil
		}
		return w.flush(ctx)
	})
	if err == nil && len(w.pending) > 0 {
		err = w.flush(ctx)
	}
	if err != nil {
		return &cli.Error{Code: codeOf(err), Err: fmt.Errorf("wrote %d of %s: %w", w.written, plural(w.total, "row"), err),
			Advice: cmp.Or(runtime.Hint(err), "remove the cause") + "; then run the command again, which writes only the rest"}
	}
	return nil
}

// flush writes the pending changes.
func (w *chunks) flush(ctx context.Context) error {
	p, err := plan.Of(ctx, w.bucket, w.log, w.pending)
	if err != nil {
		return err
	}
	w.pending, w.bytes = nil, 0
	p.Atomic = false
	r, err := p.Write(ctx, plan.WriteOptions{Fenced: w.fenced, SkipConflicts: true, EqualConflicts: w.equalConflicts, Progress: func(done, _ int) {
		w.prog.step(fmt.Sprintf("%d of %s written", w.written+uint64(done), plural(w.total, "row")))
	}})
	w.written += uint64(r.Written)
	w.log.Last = max(w.log.Last, r.Last) // the next chunk fails if the bucket has lost this one
	for _, c := range p.Changes {
		if c.State == plan.Conflict {
			w.conflicts = append(w.conflicts, c.Key)
		}
	}
	return cmp.Or(errors.Unwrap(err), err) // without the counts of this chunk
}

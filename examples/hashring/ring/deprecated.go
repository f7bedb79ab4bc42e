package ring

import (
	"context"
	"iter"
	"slices"

	"github.com/typedfold/fold"

	"github.com/typedfold/fold/examples/hashring/gen/ring/v1/ringv1fold"
)

// LoadOrigin replaces the rings with those of the stored rows.
//
// Deprecated: pass [Rings.Apply] to fold.Follow.
func (r *Rings) LoadOrigin(_ context.Context, rows iter.Seq2[ringv1fold.OriginRow, error]) error {
	var events []ringv1fold.OriginEvent
	for row, err := range rows {
		if err != nil {
			return err
		}
		events = append(events, ringv1fold.OriginEvent{Key: row.Key, New: row.Value})
	}
	loaded := NewRings()
	loaded.rebuild(events)
	r.current.Store(loaded.current.Load())
	return nil
}

// ApplyOrigin rebuilds each ring that the events change.
//
// Deprecated: pass [Rings.Apply] to fold.Follow.
func (r *Rings) ApplyOrigin(_ context.Context, events []ringv1fold.OriginEvent) error {
	keepsRow := func(e ringv1fold.OriginEvent) bool { return e.Op != fold.OpPut && !e.Op.Removes() }
	r.rebuild(slices.DeleteFunc(slices.Clone(events), keepsRow))
	return nil
}

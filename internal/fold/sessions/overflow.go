package sessions

import (
	"context"
	"maps"
	"sync"

	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/runtime/kv"
)

// overflow removes rows from a bucket that is full, or that revived rows have put over its limit. Such a bucket refuses every
// marker that is larger than its row. So the rows are purged first, and get their markers when there is room.
//
// It is for one goroutine, and the zero value is ready to use.
type overflow struct {
	unmarked map[string]struct{}
}

// evict calls purge if the bucket is over its limit.
func (o *overflow) evict(ctx context.Context, b kv.Bucket, log trim.Log, rows map[string]kv.Version) error {
	if state, err := log.State(ctx); err != nil || state.Used() <= 1 || state.Sealed {
		return err
	}
	return o.purge(ctx, b, log, rows)
}

// purge removes the rows that still have those versions, and remembers them for mark.
func (o *overflow) purge(ctx context.Context, b kv.Bucket, log trim.Log, rows map[string]kv.Version) error {
	if o.unmarked == nil {
		o.unmarked = map[string]struct{}{}
	}
	var mu sync.Mutex
	return each(ctx, rows, func(ctx context.Context, key string, at kv.Version) error {
		e, err := read(ctx, b, key)
		if err != nil || e.Version != at {
			return err
		}
		mu.Lock()
		o.unmarked[key] = struct{}{}
		mu.Unlock()
		return log.Remove(ctx, key, trim.MessageOf(&e.Update))
	})
}

// mark writes the markers of purged rows while there is room. A fold that has loaded such a row needs its marker.
func (o *overflow) mark(ctx context.Context, log trim.Log) error {
	if len(o.unmarked) == 0 {
		return nil
	}
	var mu sync.Mutex
	err := each(ctx, maps.Clone(o.unmarked), func(ctx context.Context, key string, _ struct{}) error {
		if err := log.Mark(ctx, key); err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		delete(o.unmarked, key)
		return nil
	})
	if log.IsFull(err) {
		return nil
	}
	return err
}

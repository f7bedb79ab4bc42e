package main

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/tools/bench/rig"
)

// serial numbers the keys.
var serial atomic.Int64

// errNoRows ends a caller early, because the prepared rows are used up. The rate up to then holds.
var errNoRows = errors.New("no prepared row is left")

// write makes one write for a caller. Callers count from 0.
type write func(ctx context.Context, caller int) error

// kind is a line of a table. prepare stores the rows that one cell needs, before the measured time.
type kind struct {
	title   string
	prepare func(callers int) write
}

type result struct {
	rate   float64 // successful writes a second, until the last caller has returned
	failed int
	err    error // the first
}

// run lets each caller start writes for d. A write that is still open ten seconds after that fails.
func run(callers int, d time.Duration, w write) (r result) {
	ctx, cancel := context.WithTimeout(context.Background(), d+10*time.Second)
	defer cancel()
	var written atomic.Int64
	var mu sync.Mutex
	var all sync.WaitGroup
	began := time.Now()
	for caller := range callers {
		all.Go(func() {
			for more := true; more; more = time.Since(began) < d {
				switch err := w(ctx, caller); {
				case err == nil:
					written.Add(1)
				case errors.Is(err, errNoRows):
					return
				default:
					mu.Lock()
					if r.failed++; r.failed == 1 {
						r.err = err
					}
					mu.Unlock()
				}
			}
		})
	}
	all.Wait()
	r.rate = float64(written.Load()) / time.Since(began).Seconds()
	return r
}

// writer is a part of a generated table.
type writer[K fold.Key, V proto.Message] interface {
	Put(context.Context, V) (fold.Rev[K], error)
	Create(context.Context, V) (fold.Rev[K], error)
	Update(context.Context, V, fold.Rev[K]) (fold.Rev[K], error)
	Mutate(context.Context, K, func(V, bool) (V, error)) (fold.Rev[K], error)
	Delete(context.Context, K, ...fold.DeleteOption) error
	PutIn(*fold.Batch, V)
}

// stored is a row in the bucket.
type stored[K fold.Key, V proto.Message] struct {
	key   K
	value V
	rev   fold.Rev[K]
}

func kindsOf[K fold.Key, V proto.Message](
	table writer[K, V], newBatch func() *fold.Batch, rowOf func(int64) (K, V),
) map[string]kind {
	type row = stored[K, V]
	type rowWrite = func(context.Context, *row) error
	newRow := func() *row {
		key, value := rowOf(serial.Add(1))
		return &row{key: key, value: value}
	}
	put := func(ctx context.Context, r *row) (err error) {
		r.rev, err = table.Put(ctx, r.value)
		return err
	}
	create := func(ctx context.Context, r *row) error {
		_, err := table.Create(ctx, r.value)
		return err
	}
	update := func(ctx context.Context, r *row) error {
		rev, err := table.Update(ctx, r.value, r.rev)
		if err == nil {
			r.rev = rev
		}
		return err
	}
	mutate := func(ctx context.Context, r *row) error {
		_, err := table.Mutate(ctx, r.key, func(old V, _ bool) (V, error) { return old, nil })
		return err
	}
	remove := func(ctx context.Context, r *row) error { return table.Delete(ctx, r.key) }
	removeAt := func(ctx context.Context, r *row) error { return table.Delete(ctx, r.key, fold.At(r.rev)) }
	putAndRemove := func(ctx context.Context, r *row) error { return errors.Join(put(ctx, r), remove(ctx, r)) }
	batch := func(ctx context.Context, r *row) error {
		b := newBatch()
		table.PutIn(b, r.value)
		table.PutIn(b, newRow().value)
		return b.Commit(ctx)
	}

	// prepare makes rows for d, and at least one for each caller.
	prepare := func(callers int, d time.Duration, store rowWrite) (rows []*row) {
		var mu sync.Mutex
		rig.Check(run(callers, d, func(ctx context.Context, _ int) error {
			r := newRow()
			err := store(ctx, r)
			mu.Lock()
			defer mu.Unlock()
			rows = append(rows, r)
			return err
		}).err)
		return rows
	}
	// onNew writes a new key each time.
	onNew := func(f rowWrite) func(int) write {
		return func(int) write { return func(ctx context.Context, _ int) error { return f(ctx, newRow()) } }
	}
	// onOwn gives each caller one row. The caller makes the writes on it in turn, starting at its own number.
	onOwn := func(writes ...rowWrite) func(int) write {
		return func(callers int) write {
			rows, turns := prepare(callers, 0, put), make([]int, callers)
			return func(ctx context.Context, caller int) error {
				turns[caller]++
				return writes[(caller+turns[caller])%len(writes)](ctx, rows[caller])
			}
		}
	}
	// onOne gives all callers the same row.
	onOne := func(f rowWrite) func(int) write {
		return func(int) write {
			shared := prepare(1, 0, put)[0]
			return func(ctx context.Context, _ int) error { return f(ctx, shared) }
		}
	}
	// onPrepared uses up a row for each write.
	onPrepared := func(store, f rowWrite) func(int) write {
		return func(callers int) write {
			rows := prepare(max(8, 2*callers), *duration, store)
			var used atomic.Int64
			return func(ctx context.Context, _ int) error {
				if i := int(used.Add(1)) - 1; i < len(rows) {
					return f(ctx, rows[i])
				}
				return errNoRows
			}
		}
	}
	return map[string]kind{
		"put":       {"`Put`", onNew(put)},
		"create":    {"`Create`", onNew(create)},
		"recreate":  {"`Create` over a deleted row", onPrepared(putAndRemove, create)},
		"update":    {"`Update`", onOwn(update)},
		"mutate":    {"`Mutate`", onOwn(mutate)},
		"counter":   {"`Mutate` of one row by all", onOne(mutate)},
		"mix":       {"`Put` and `Update` in turn", onOwn(put, update)},
		"delete":    {"`Delete`", onPrepared(put, remove)},
		"delete-at": {"`Delete` with `fold.At`", onPrepared(put, removeAt)},
		"batch":     {"Batches of two rows", onNew(batch)},
	}
}

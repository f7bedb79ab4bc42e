package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// growth measures a store without a server at each size. All sizes but the first have one round.
func (b *bench) growth(ctx context.Context) error {
	t, columns, dir := figures{}, []string{}, filepath.Join(b.o.dir, "growing")
	for i, keys := range b.o.sizes {
		b.o.keys, columns = keys, append(columns, short(keys))
		for round := 0; round < b.o.rounds && (round == 0 || i == 0); round++ {
			for _, role := range []string{"store-fill", "store-restart"} {
				r, err := b.child(ctx, role, dir)
				if err != nil {
					return err
				}
				t.add(role, columns[i], r.Figures)
			}
			if err := os.RemoveAll(dir); err != nil {
				return err
			}
		}
	}
	for _, size := range columns[1:] {
		add := func(name, row string, want float64) {
			b.ratio(name+"-"+size+"/"+columns[0], median(t[row][size])/median(t[row][columns[0]]), want, true)
		}
		add("cpu", "store-fill settled-cpu-us", 1.3)
		add("restart", "store-restart s", 1.5)
		add("peak", "store-fill peak-mb", 1.3)
	}
	return t.print(columns)
}

// applyRoutes puts n rows in batches of a size.
func applyRoutes(ctx context.Context, s store.Store, n, size int, order func(int) int) error {
	b, rev := store.Batch{Bulk: size == runtime.DefaultBulkMax}, s.Cursor().Revision()
	for i := range n {
		k, v, err := routeOf(order(i), '0')
		if err != nil {
			return err
		}
		rev++
		b.Updates = append(b.Updates, kv.Update{Key: k, Value: v, Version: kv.Revision(rev), UnixNano: time.Now().UnixNano(), Op: kv.OpPut})
		if len(b.Updates) == size || i == n-1 {
			if err := s.Apply(ctx, &b, kv.CursorAt(rev)); err != nil {
				return err
			}
			b.Updates = b.Updates[:0]
		}
	}
	return nil
}

// storeFill loads a store as a hydrate does, and reads it during and after the compactions that follow.
func storeFill(ctx context.Context, o options) (r result, err error) {
	figures, peak := map[string]float64{}, watchOwnMB()
	err = inStore(o.dir, func(s store.Store) error {
		m, x := startMeter(), firstPick
		if err := applyRoutes(ctx, s, o.keys, runtime.DefaultBulkMax, fillOrder(o.keys)); err != nil {
			return err
		}
		figures["loaded-cpu-us"], figures["loaded-peak-mb"] = m.done(o.keys).CPU/float64(o.keys)*1e6, peakMB()
		var v store.Value
		read := func(k foldtestv1fold.RouteKey) (bool, error) {
			defer v.Release()
			return s.Get(store.AppendKey(nil, store.SpaceData, k.String()), &v)
		}
		settling, settled, few := time.Now(), make(chan error, 1), o
		go func() { settled <- s.Settle(ctx) }()
		few.reads = 2000
		if err := errors.Join(x.timeReads(few, "first", figures, read), <-settled); err != nil {
			return err
		}
		figures["settled-cpu-us"], figures["settle-s"] = m.done(o.keys).CPU/float64(o.keys)*1e6, time.Since(settling).Seconds()
		return errors.Join(x.timeReads(o, "cold", figures, read), x.timeReads(o, "uniform", figures, read), x.timeReads(o, "zipf", figures, read))
	})
	figures["peak-mb"] = peak()
	return result{Figures: figures, PeakMB: peak()}, err
}

// storeRestart opens a store and applies o.behind updates.
func storeRestart(ctx context.Context, o options) (r result, err error) {
	m := startMeter()
	err = inStore(o.dir, func(s store.Store) error {
		err := applyRoutes(ctx, s, o.behind, 1000, changeOrder(o.keys))
		r = m.done(o.behind)
		r.Figures = map[string]float64{"s": r.Seconds}
		return err
	})
	return r, err
}

// manyFolds measures the peak memory of one process with many folds, against the default budget outside a container.
func (b *bench) manyFolds(ctx context.Context) error {
	stop, err := b.startServer(ctx, filepath.Join(b.o.dir, "server"))
	if err != nil {
		return err
	}
	defer stop()
	b.o.keys /= b.o.folds
	if _, err := b.child(ctx, "fill", b.o.dir); err != nil {
		return err
	}
	r, err := b.child(ctx, "folds", b.o.dir)
	b.ratio("folds/budget", r.PeakMB/256, 1, true)
	return err
}

// foldsRole hydrates o.folds folds of the bucket at once, and reads every row of each.
func foldsRole(ctx context.Context, o options, js jetstream.JetStream) (result, error) {
	var wg sync.WaitGroup
	peak := watchOwnMB()
	folds, errs := make([]*runtime.Fold, o.folds), make([]error, o.folds)
	r, err := watched(o, o.folds*o.keys, func() (*artifactPart, error) {
		for i := range folds {
			wg.Go(func() {
				var read readFunc
				folds[i], read, errs[i] = hydratedRoutes(ctx, o, js, bucketName, filepath.Join(o.dir, fmt.Sprint(i)), nil)
				for k := 0; k < o.keys && errs[i] == nil; k++ {
					if ok, err := read(routeKey(k)); !ok {
						errs[i] = errors.Join(fmt.Errorf("fold %d has no row %d", i, k), err)
					}
				}
			})
		}
		wg.Wait()
		return nil, errors.Join(errs...)
	})
	r.PeakMB = peak()
	for i := 0; i < len(folds) && err == nil; i++ {
		err = folds[i].Close()
	}
	return r, err
}

package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// picker is a xorshift generator of key numbers. peers/slipstream has the same one.
type picker uint64

const firstPick picker = 88172645463325252

// pick returns a uniform key number, or one by the continuous form of Zipf's law with s = 1.01, whose hot keys are spread out.
func (x *picker) pick(keys int, zipf bool) int {
	*x ^= *x << 13
	*x ^= *x >> 7
	*x ^= *x << 17
	if !zipf {
		return int(*x % picker(keys))
	}
	u := float64(*x>>11) / (1 << 53)
	return changeOrder(keys)(int(math.Pow(1+u*(math.Pow(float64(keys+1), -0.01)-1), -100)))
}

func routeKey(i int) foldtestv1fold.RouteKey {
	b := []byte("t00000000d00000000")
	for at, tenant := 8, i/1000; at > 0; at, tenant, i = at-1, tenant/10, i/10 {
		b[at], b[at+9] = '0'+byte(tenant%10), '0'+byte(i%10)
	}
	s := string(b)
	return foldtestv1fold.RouteKey{Tenant: s[:9], Domain: s[9:]}
}

// readFunc reports whether a row exists.
type readFunc func(foldtestv1fold.RouteKey) (bool, error)

// timeReads times each read of one pass, and adds the mean and p99 to figures. No pass repeats the keys of another.
func (x *picker) timeReads(o options, pass string, figures map[string]float64, read readFunc) error {
	took, sum, zero := make([]float32, o.reads), 0.0, time.Now()
	for i := range took {
		k := routeKey(x.pick(o.keys, strings.HasPrefix(pass, "zipf")))
		began := time.Since(zero)
		ok, err := read(k)
		took[i] = float32(time.Since(zero)-began) / 1e3
		if !ok {
			return errors.Join(fmt.Errorf("no row %v", k), err)
		}
		sum += float64(took[i])
	}
	slices.Sort(took)
	figures[pass+"-mean-us"], figures[pass+"-p99-us"] = sum/float64(o.reads), float64(took[o.reads*99/100])
	return nil
}

// readRate returns the Zipf reads per second of so many threads.
func readRate(o options, threads int, read readFunc) (float64, error) {
	var wg sync.WaitGroup
	errs, began := make([]error, threads), time.Now()
	for t := range threads {
		wg.Go(func() {
			x := firstPick + picker(threads+t)
			for range o.reads {
				if _, err := read(routeKey(x.pick(o.keys, true))); err != nil {
					errs[t] = err
				}
			}
		})
	}
	wg.Wait()
	return float64(threads*o.reads) / time.Since(began).Seconds(), errors.Join(errs...)
}

// hydratedRoutes starts a fold, and waits until it has caught up.
func hydratedRoutes(ctx context.Context, o options, js jetstream.JetStream, name, dir string, onApplied func(runtime.Applied)) (*runtime.Fold, readFunc, error) {
	bucket, err := natskv.Bind(ctx, js, name, natskv.BucketConfig{})
	if err != nil {
		return nil, nil, err
	}
	memory := pebblestore.Options{CacheBytes: max(-o.budget, 0) << 20}
	if o.budget > 0 {
		memory.Memory = &pebblestore.Memory{Bytes: o.budget << 20}
	}
	s, err := pebblestore.Open(filepath.Join(dir, "fold"), memory)
	if err != nil {
		return nil, nil, err
	}
	b := runtime.NewBuilder(bucket, s, runtime.Options{Bucket: bucketName, Logger: slog.New(slog.DiscardHandler), OnApplied: onApplied})
	routes, err := foldtestv1fold.RegisterRoute(b)
	if err != nil {
		return nil, nil, err
	}
	f, err := b.Start(ctx)
	if err != nil {
		return nil, nil, err
	}
	return f, func(k foldtestv1fold.RouteKey) (bool, error) {
		_, ok, err := routes.Get(ctx, k)
		return ok, err
	}, f.WaitHydrated(ctx)
}

// getRole measures RouteTable.Get from the start of a process.
func getRole(ctx context.Context, o options, js jetstream.JetStream) (result, error) {
	peak := watchOwnMB()
	defer peak()
	f, read, err := hydratedRoutes(ctx, o, js, bucketName, o.dir, nil)
	if err != nil {
		return result{}, err
	}
	x, figures := firstPick, map[string]float64{}
	for _, pass := range []string{"cold", "uniform", "zipf-warmup", "zipf"} {
		for i := 0; pass == "uniform" && i < o.keys; i++ { // fills the caches
			if _, err := read(routeKey(i)); err != nil {
				return result{}, err
			}
		}
		if err := x.timeReads(o, pass, figures, read); err != nil {
			return result{}, err
		}
	}
	one, err1 := readRate(o, 1, read)
	two, err2 := readRate(o, 2, read)
	figures["two-threads/one"] = two / one
	return result{Figures: figures, PeakMB: peak()}, errors.Join(err1, err2, f.Close())
}

package writes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/natskv"
)

// bank moves amounts between the routes of tenant "in" by atomic batches, so that their sum is always 0. Some batches
// also write tenant "out", first or last.
type bank struct {
	bucket      runtime.Bucket
	r           *rand.Rand
	balances    [6]int
	endsOutside bool // always
}

func (b *bank) transfer(ctx context.Context) (runtime.Revision, error) {
	w, batch := ft.NewRouteWriter(b.bucket), runtime.NewBatch(b.bucket)
	outside, accounts := b.r.IntN(4), b.r.Perm(len(b.balances))[:2+b.r.IntN(3)]
	if b.endsOutside {
		outside = 1
	}
	if outside == 0 {
		w.PutIn(batch, rig.Route("out", "x", "0"))
	}
	b.balances[accounts[0]] -= len(accounts)
	for _, i := range accounts {
		b.balances[i]++
		w.PutIn(batch, rig.Route("in", fmt.Sprint(i), fmt.Sprint(b.balances[i])))
	}
	if outside == 1 {
		w.PutIn(batch, rig.Route("out", "x", "0"))
	}
	err := batch.Commit(ctx)
	return batch.Revision(), err
}

// noGivingUp is a log that fails the test if a fold shows updates that it can't prove to be whole.
type noGivingUp struct{ t *testing.T }

func (n noGivingUp) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("may show in part")) {
		n.t.Errorf("%s", line)
	}
	return len(line), nil
}

// audited starts a fold that checks the bank's sum after each call of its hook, and at each commit in a snapshot.
func audited(t *testing.T, bucket runtime.Bucket, scoped bool) (tb *rig.Tables, commits *atomic.Int64) {
	balances, commits, started := map[ft.RouteKey]int{}, new(atomic.Int64), make(chan struct{})
	defer close(started)
	hook := ft.WithRouteHooks(ft.RouteHookFuncs{Apply: func(_ context.Context, events []ft.RouteEvent) error {
		sum := 0
		for _, e := range events {
			balances[e.Key] = rig.Amount(e.New)
		}
		for _, n := range balances {
			sum += n
		}
		if sum != 0 {
			t.Errorf("a hook saw the sum %d at revision %d", sum, events[len(events)-1].Rev.Seq())
		}
		return nil
	}})
	o := runtime.Options{Bucket: "test", Logger: slog.New(slog.NewTextHandler(noGivingUp{t}, nil)), Batch: runtime.BatchOptions{Max: 2}, OnApplied: func(runtime.Applied) {
		<-started
		sum := 0
		for row := range tb.Routes.List(context.Background(), ft.RouteAll()) {
			sum += rig.Amount(row.Value)
		}
		commits.Add(1)
		if sum != 0 {
			t.Errorf("a read saw the sum %d at %v", sum, tb.Fold.Cursor())
		}
	}}
	if scoped {
		o.Scope, _ = runtime.Prefixes("route.in.")
	}
	b := runtime.NewBuilder(bucket, rig.OpenStore(t, rig.Backends[0], t.TempDir()), o)
	routes, err1 := ft.RegisterRoute(b, hook)
	f, err2 := b.Start(testkit.Context(t))
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	tb = &rig.Tables{Fold: f, Routes: routes}
	tb.Hydrated(t)
	return tb, commits
}

func TestBatchesShowWhole(t *testing.T) {
	for seed := range uint64(20) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, r := testkit.Context(t), rand.New(rand.NewPCG(seed, 0))
				log := kvtest.NewLog(kvtest.Options{Bucket: "test", Prefetch: r.IntN(3)})
				tb, commits := audited(t, log, seed%2 == 1)
				for range 200 { // slow deliveries are overtaken by overwrites
					log.Inject(kvtest.Fault{At: kvtest.PointNext, Skip: r.IntN(200), Delay: time.Duration(r.IntN(20)) * time.Millisecond, Limit: 1, Fail: r.IntN(20) == 0})
				}
				b := bank{bucket: log, r: r}
				for i := range 100 {
					rev, err := b.transfer(ctx)
					time.Sleep(time.Duration(r.IntN(10)) * time.Millisecond)
					if err == nil && i%10 == 9 {
						err = tb.Fold.WaitApplied(ctx, rev)
					}
					if err != nil {
						t.Fatal(err)
					}
				}
				if commits.Load() < 10 {
					t.Errorf("%d commits", commits.Load())
				}
			})
		})
	}
}

// Every delivery comes after a gap, and the log is never quiet.
func TestAWatchThatNeverCatchesUpStillCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, log := testkit.Context(t), rig.NewLog()
		tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{})
		tb.Hydrated(t)
		b := bank{bucket: log, r: rand.New(rand.NewPCG(1, 0))}
		write := func(*kvtest.Log) {
			for range 5 {
				_, _ = b.transfer(ctx)
			}
		}
		log.Inject(kvtest.Fault{At: kvtest.PointDelivery, Times: 1 << 20, Do: write, Delay: 50 * time.Millisecond},
			kvtest.Fault{At: kvtest.PointInfo, Times: 1 << 20, Delay: 100 * time.Millisecond})
		rig.SetRoute(t, log, rig.Route("t", "first", "1")) // its delivery starts the writes
		for tb.Fold.Cursor().Revision() < 200 {
			if ctx.Err() != nil {
				t.Fatalf("the cursor stays at %v", tb.Fold.Cursor())
			}
			time.Sleep(time.Second)
		}
	})
}

// Each batch gives all rows the next number, so a later Peek never returns a lower one.
func TestPeekSeesWholeBatches(t *testing.T) {
	ctx, log := testkit.Context(t), rig.NewLog()
	tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{Routes: []runtime.TableOption{runtime.Resident()}})
	const rows = 500
	var stop atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop.Store(true)
	wg.Go(func() {
		for !stop.Load() {
			first, _ := tb.Routes.Peek(rig.RouteKey("in", "0"))
			if last, _ := tb.Routes.Peek(rig.RouteKey("in", fmt.Sprint(rows-1))); rig.Amount(last) < rig.Amount(first) {
				t.Errorf("the first row of batch %d, then the last of batch %d", rig.Amount(first), rig.Amount(last))
				return
			}
		}
	})
	for n := range 100 {
		w, batch := ft.NewRouteWriter(log), runtime.NewBatch(log)
		for i := range rows {
			w.PutIn(batch, rig.Route("in", fmt.Sprint(i), fmt.Sprint(n)))
		}
		if err := batch.Commit(ctx); err != nil {
			t.Fatal(err)
		}
		tb.CaughtUp(t, log)
	}
}

// A fold gives up on a batch after 5 s. On virtual time, a slow machine can't cause that.
func TestBatchesShowWholeOnAServer(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		ctx, server := testkit.Context(t), natstest.New(t)
		nc, err := server.Connect()
		bucket := bucketOn(t, nc, err, natskv.BucketConfig{Watch: natskv.WatchConfig{Batch: 3}})
		all, _ := audited(t, bucket, false)
		scoped, _ := audited(t, bucket, true)
		b := bank{bucket: bucket, r: rand.New(rand.NewPCG(1, 0))}
		for i := range 400 {
			rev, err := b.transfer(ctx)
			if err == nil && i%50 == 49 {
				err = errors.Join(all.Fold.WaitApplied(ctx, rev), scoped.Fold.Sync(ctx))
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestBatchesShowWholeThroughAMirror(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		ctx, server := testkit.Context(t), natstest.New(t)
		nc, err := server.Connect()
		b := bank{bucket: bucketOn(t, nc, err, natskv.BucketConfig{}), r: rand.New(rand.NewPCG(1, 0))}
		js, err := jetstream.New(nc)
		if err == nil {
			_, err = js.CreateStream(ctx, jetstream.StreamConfig{Name: "KV_copy", Mirror: &jetstream.StreamSource{Name: "KV_test"}, MaxMsgsPerSubject: 1})
		}
		if err != nil {
			t.Fatal(err)
		}
		mirror, err := natskv.Bind(ctx, js, "copy", natskv.BucketConfig{Watch: natskv.WatchConfig{Batch: 1}})
		if err != nil {
			t.Fatal(err)
		}
		all, _ := audited(t, mirror, false)
		audited(t, mirror, true)
		for range 100 {
			rev, err := b.transfer(ctx)
			if err == nil {
				err = all.Fold.WaitApplied(ctx, rev) // so that the mirror itself skips nothing
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	})
}

// outpacing is a bucket to which a batch is written during each call of Info, as if the round trip were long.
type outpacing struct {
	*natskv.Bucket
	write func()
}

func (o outpacing) Info(ctx context.Context) (kv.LogInfo, error) {
	o.write()
	return o.Bucket.Info(ctx)
}

// The scope is never quiet for a round trip, and each batch ends outside it. The fold must still prove that it has whole batches.
func TestABusyScopeShowsBatchesWithoutGivingUp(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		ctx, server := testkit.Context(t), natstest.New(t)
		nc, err := server.Connect()
		bucket := bucketOn(t, nc, err, natskv.BucketConfig{})
		free := make(chan *bank, 1) // not a mutex, which would stop the time
		free <- &bank{bucket: bucket, r: rand.New(rand.NewPCG(1, 0)), endsOutside: true}
		transfer := func() (runtime.Revision, error) {
			b := <-free
			defer func() { free <- b }()
			return b.transfer(ctx)
		}
		var busy atomic.Bool
		defer busy.Store(false)
		tb, _ := audited(t, outpacing{bucket, func() {
			if busy.Load() {
				time.Sleep(10 * time.Millisecond) // the round trip
				_, _ = transfer()                 // fails only once the test has ended
			}
		}}, true)
		busy.Store(true)
		for range 10 {
			rev, err := transfer()
			if err == nil {
				err = tb.Fold.WaitApplied(ctx, runtime.Seq(rev.Seq()-1))
			}
			testkit.Must(t, err)
		}
	})
}

// A stream without atomic publish may store a message with the headers of a batch that never ends.
func TestABatchWithoutAnEndIsShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := rig.NewLog()
		tb := rig.Start(t, endless{log}, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{})
		tb.Hydrated(t)
		rig.SetRoute(t, log, rig.Route("in", "a", "1"))
		tb.CaughtUp(t, log)
		rig.WantRoute(t, tb, "in", "a", "1")
	})
}

// endless marks each update as the first of a batch. Its watches have no kv.Lookahead.
type endless struct{ *kvtest.Log }

type endlessWatch struct{ kv.Watch }

func (e endless) Open(ctx context.Context, req kv.OpenRequest) (kv.Watch, error) {
	w, err := e.Log.Open(ctx, req)
	return endlessWatch{w}, err
}

func (w endlessWatch) Next(ctx context.Context, into kv.Delivery, limit, maxBytes int) (kv.Delivery, error) {
	d, err := w.Watch.Next(ctx, into, limit, maxBytes)
	for i := len(into.Updates); i < len(d.Updates); i++ {
		d.Updates[i].BatchSeq = 1
	}
	return d, err
}

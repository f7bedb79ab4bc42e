package batches

import (
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/logstore"
)

const (
	window = 2 * time.Second
	rows   = 5000
)

// A load prepares its work. That returns the number of batches or rows that it has written.
type load func(*testing.B, *natskv.Bucket) (work func() int)

// BenchmarkBeside runs each load beside a writer that sends one put at a time, on a connection of its own.
func BenchmarkBeside(b *testing.B) {
	for _, replicas := range []int{1, 3} {
		b.Run(fmt.Sprint("replicas=", replicas), func(b *testing.B) {
			connect := startServers(b, replicas)
			for _, c := range []struct {
				name string
				load load
			}{
				{"nothing", nothing}, {"batches-1", batches(1)}, {"batches-32", batches(32)},
				{"plan", plan}, {"fenced-plan", fenced(plan)}, {"close", closeSession}, {"fenced-close", fenced(closeSession)},
			} {
				b.Run(c.name, func(b *testing.B) {
					for b.Loop() {
						measure(b, connect, replicas, c.load)
					}
				})
			}
		})
	}
}

func startServers(b *testing.B, n int) (connect func() *nats.Conn) {
	if n == 1 {
		s := natstest.New(b)
		return func() *nats.Conn { return testkit.Value(s.Connect()) }
	}
	c := natstest.NewCluster(b, n)
	return func() *nats.Conn { return testkit.Value(c.Connect(0)) }
}

func measure(b *testing.B, connect func() *nats.Conn, replicas int, prepare load) {
	ours, theirs := testkit.Value(jetstream.New(connect())), testkit.Value(jetstream.New(connect()))
	b.Cleanup(ours.Conn().Close)
	defer theirs.Conn().Close()
	work := prepare(b, testkit.Value(natskv.Open(b.Context(), ours, "tunnels", natskv.BucketConfig{Replicas: replicas})))
	var finished atomic.Bool
	var writer sync.WaitGroup
	writer.Go(func() {
		puts, longest, began := 0, time.Duration(0), time.Now()
		for ; !finished.Load(); puts++ {
			sent := time.Now()
			testkit.Value(theirs.Publish(b.Context(), "$KV.tunnels.plain", []byte("value")))
			longest = max(longest, time.Since(sent))
		}
		b.ReportMetric(float64(puts)/time.Since(began).Seconds(), "puts/s")
		b.ReportMetric(longest.Seconds()*1000, "longest-put-ms")
	})
	began := time.Now()
	rate := float64(work()) / time.Since(began).Seconds()
	finished.Store(true)
	writer.Wait()
	b.ReportMetric(rate, "load/s")
	b.ReportMetric(0, "ns/op")
	testkit.Check(theirs.DeleteKeyValue(b.Context(), "tunnels"))
}

func nothing(*testing.B, *natskv.Bucket) func() int {
	return func() int {
		<-time.After(window)
		return 0
	}
}

// batches has some callers write batches of two rows without a pause.
func batches(callers int) load {
	return func(b *testing.B, bucket *natskv.Bucket) func() int {
		return func() int {
			var count atomic.Int64
			var all sync.WaitGroup
			for range callers {
				all.Go(func() {
					for began := time.Now(); time.Since(began) < window; {
						n := count.Add(1)
						testkit.Value(bucket.WriteBatch(b.Context(), kv.Batch{Ops: []kv.BatchOp{
							{Kind: kv.BatchPut, Key: fmt.Sprint("a.", n), Value: []byte("value")},
							{Kind: kv.BatchPut, Key: fmt.Sprint("b.", n), Value: []byte("value")},
						}}))
					}
				})
			}
			all.Wait()
			return int(count.Load())
		}
	}
}

func fenced(prepare load) load {
	return func(b *testing.B, bucket *natskv.Bucket) func() int {
		testkit.Value(bucket.InstallFence(b.Context(), ""))
		return prepare(b, bucket)
	}
}

func tunnels() (all []*ownedv1.Tunnel) {
	for i := range rows {
		all = append(all, &ownedv1.Tunnel{Id: fmt.Sprint(i), Node: "gateway"})
	}
	return all
}

// plan writes as fold apply and fold revert do.
func plan(b *testing.B, bucket *natskv.Bucket) func() int {
	p := testkit.Value(ownedv1fold.NewTunnelWriter(bucket).Plan(b.Context(), tunnels()))
	return func() int {
		testkit.Value(p.Apply(b.Context()))
		return rows
	}
}

// closeSession deletes as a cleaner does.
func closeSession(b *testing.B, bucket *natskv.Bucket) func() int {
	store := testkit.Value(logstore.Open(b.TempDir()+"/fold", logstore.Options{}))
	builder := runtime.NewBuilder(bucket, store, runtime.Options{KeepRetrying: true, Logger: slog.New(slog.DiscardHandler)})
	testkit.Value(ownedv1fold.RegisterTunnel(builder))
	node := testkit.Value(builder.Start(b.Context()))
	session := testkit.Value(node.OpenSession(b.Context(), time.Minute, nil))
	w := ownedv1fold.NewTunnelWriter(bucket, session)
	for _, row := range tunnels() {
		testkit.Value(w.Put(b.Context(), row))
	}
	return func() int {
		testkit.Check(session.Close(b.Context()))
		testkit.Check(node.Close())
		return rows
	}
}

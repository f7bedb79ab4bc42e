package plan_test

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

func timed(total *time.Duration, f func()) {
	runtime.GC()
	began := time.Now()
	f()
	*total += time.Since(began)
}

// BenchmarkUnchanged compares a plan with a first load. The allocated bytes include the server's.
func BenchmarkUnchanged(b *testing.B) {
	for _, n := range []int{25_000, 100_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			s, rows := natstest.New(b), routes(0, n, "10.0.0.1:80")
			_, w := open(b, s.URL(), natskv.BucketConfig{})
			force(b, testkit.Value(w.Plan(b.Context(), rows)), nil)
			nc := testkit.Value(fold.Connect(b.Context(), s.URL()))
			defer nc.Close()
			var load, compare time.Duration
			var before, after runtime.MemStats
			for b.Loop() {
				var db *fold.DB[routesv1fold.EdgeTables]
				timed(&load, func() {
					db = testkit.Value(fold.Open(b.Context(), nc, b.TempDir(), routesv1fold.Edge))
					wantError(b, db.Sync(b.Context()), nil)
				})
				wantError(b, db.Close(), nil)
				runtime.ReadMemStats(&before)
				timed(&compare, func() { planned(b, w, rows, nothing) })
				runtime.ReadMemStats(&after)
			}
			b.ReportMetric(float64(compare)/float64(load), "plan/load")
			b.ReportMetric(float64(after.TotalAlloc-before.TotalAlloc)/float64(n), "B/row")
		})
	}
}

// BenchmarkWrite compares 50,000 changes with as many pipelined puts of nats.go.
func BenchmarkWrite(b *testing.B) {
	s, theirs, ours := natstest.New(b), routes(0, 50_000, "10.0.0.1:80"), routes(0, 50_000, "10.0.0.2:80")
	_, w := open(b, s.URL(), natskv.BucketConfig{})
	force(b, testkit.Value(w.Plan(b.Context(), ours)), nil)
	nc := testkit.Value(fold.Connect(b.Context(), s.URL()))
	defer nc.Close()
	js := testkit.Value(jetstream.New(nc))
	var puts, compare, write time.Duration
	for b.Loop() {
		timed(&puts, func() {
			for _, r := range theirs {
				value, _ := proto.Marshal(r)
				if _, err := js.PublishAsync("$KV.edge.route.acme."+r.Domain, value, jetstream.WithStallWait(time.Minute)); err != nil {
					b.Fatal(err)
				}
			}
			select {
			case <-js.PublishAsyncComplete():
			case <-time.After(time.Minute):
				b.Fatal("the puts were not acknowledged")
			}
		})
		var p *routePlan
		timed(&compare, func() { p = planned(b, w, ours, "+0 ~50000 -0") })
		timed(&write, func() { force(b, p, nil) })
	}
	b.ReportMetric(float64(write)/float64(puts), "write/puts")
	b.ReportMetric(float64(compare+write)/float64(puts), "both/puts")
}

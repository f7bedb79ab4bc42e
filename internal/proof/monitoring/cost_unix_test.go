//go:build unix

package monitoring

import (
	"net/http/httptest"
	goruntime "runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func cpuMillis(b *testing.B) float64 {
	var u syscall.Rusage
	testkit.Must(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return float64(u.Utime.Nano()+u.Stime.Nano()) / 1e6
}

func liveKiB() float64 {
	var m goruntime.MemStats
	goruntime.GC()
	goruntime.GC() // empties the pools
	goruntime.ReadMemStats(&m)
	return float64(m.HeapAlloc+m.StackInuse) / 1024
}

func Benchmark200Folds(b *testing.B) {
	var folds []*runtime.Fold
	for range 200 {
		n := startNode(b, kvtest.Limits{Sealed: true}, runtime.Options{}, nil)
		n.put(b, 100)
		n.catchUp(b)
		folds = append(folds, n.Fold)
	}
	before := liveKiB()
	h := foldhttp.Handler(folds...)
	held := liveKiB() - before
	for _, route := range []string{"metrics", "readyz", "events"} {
		b.Run(route, func(b *testing.B) {
			b.ReportAllocs()
			r := httptest.NewRequest("GET", "/"+route, nil)
			plain := httptest.NewRecorder()
			h.ServeHTTP(plain, r)
			if plain.Code != 200 {
				b.Fatal(plain.Body)
			}
			r.Header.Set("Accept-Encoding", "gzip")
			began := cpuMillis(b)
			for b.Loop() {
				h.ServeHTTP(httptest.NewRecorder(), r)
			}
			b.ReportMetric((cpuMillis(b)-began)/float64(b.N), "cpu-ms/op")
			b.ReportMetric(held, "held-KiB")
			b.ReportMetric(float64(strings.Count(plain.Body.String(), "\nfold_")), "series")
		})
	}
}

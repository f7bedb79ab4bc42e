package whole_test

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/fold/whole"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// A scoped watch of a busy log skips revisions all the time, and the log has always moved on when it answers. So the watch
// gives up on a batch. The plain writes after that must not be held.
func TestOneBatchDelaysABusyWatchOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, log := t.Context(), kvtest.NewLog(kvtest.Options{Bucket: "test"})
		scope, err := kv.Prefixes("in.")
		if err != nil {
			t.Fatal(err)
		}
		inner, err := log.Open(ctx, kv.OpenRequest{Scope: scope})
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = inner.Close(ctx) }()
		w := whole.New(inner, log, kv.Cursor{}, false, slog.New(slog.DiscardHandler))
		write := func(*kvtest.Log) {
			log.Set("out.x", "0")
			log.Set("in.x", "0")
		}
		write(log)
		if _, err := log.WriteBatch(ctx, kv.Batch{Ops: []kv.BatchOp{{Kind: kv.BatchPut, Key: "in.a"}, {Kind: kv.BatchPut, Key: "in.b"}}}); err != nil {
			t.Fatal(err)
		}
		log.Inject(kvtest.Fault{At: kvtest.PointDelivery, Times: 1 << 20, Do: write, Delay: 50 * time.Millisecond},
			kvtest.Fault{At: kvtest.PointInfo, Times: 1 << 20, Delay: 100 * time.Millisecond})
		var delays []time.Duration
		for began := time.Now(); time.Since(began) < 20*time.Second; {
			called := time.Now()
			if _, err := w.Next(ctx, kv.Delivery{}, 100, 1<<20); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(called); took > time.Second {
				delays = append(delays, took)
			}
		}
		if len(delays) != 1 {
			t.Errorf("deliveries were held for %v, want one delay", delays)
		}
	})
}

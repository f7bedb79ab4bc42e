package monitoring

import (
	"net/http/httptest"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/foldprom"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// serveHalfFull serves the metrics of a fold that has written a row, and whose bucket is a little over half full. A
// simulated bucket has no limit at which it refuses writes, so this one is on a server.
func serveHalfFull(t *testing.T) *httptest.Server {
	ctx := testkit.Context(t)
	nc := testkit.Value(natstest.New(t).Connect())
	t.Cleanup(nc.Close)
	js := testkit.Value(jetstream.New(nc))

	plain := testkit.Value(js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "test", MaxBytes: 100_000}))
	testkit.Value(plain.Put(ctx, "padding", make([]byte, 50_000)))

	s := testkit.Value(pebblestore.Open(t.TempDir(), pebblestore.Options{Durability: pebblestore.None, Logger: quiet}))
	bucket := testkit.Value(natskv.Bind(ctx, js, "test", natskv.BucketConfig{}))
	b := runtime.NewBuilder(bucket, s, runtime.Options{Logger: quiet})
	tables := ft.Test.Bind(runtime.NewBinder(b, nil))
	f := testkit.Value(b.Start(t.Context()))
	t.Cleanup(func() { _ = f.Close() })
	testkit.Eventually(t, "hydration", func() bool { return f.Status().Hydrated })
	testkit.Value(tables.Settings.Put(ctx, &foldtestv1.Settings{}))

	h := foldhttp.New(foldhttp.Options{})
	h.Add(foldprom.Target{Fold: f})
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)

	return server
}

// wantBucketUsed checks a scrape of folds whose buckets have no limit, and one from serveHalfFull.
func wantBucketUsed(t *testing.T, unlimited, halfFull string) {
	const series = `(?m)^fold_bucket_used_ratio\{.*\} `
	if got := matches(series+".*", unlimited); got != nil {
		t.Errorf("buckets without a limit have %q, want no series", got)
	}
	if matches(series+`0\.5[01]\d+$`, halfFull) == nil {
		t.Errorf("got %q, want a little over 0.5", matches(series+".*", halfFull))
	}
}

package golden

import (
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	delimitedv1 "github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/delimited/gen/delimited/v1"
	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/delimited/gen/delimited/v1/delimitedv1fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func TestDelimitedTimesInKeysAndIndexes(t *testing.T) {
	ctx := testkit.Context(t)
	bucket := kvtest.NewLog(kvtest.Options{Bucket: "edge"})
	s, err := logstore.Open(filepath.Join(t.TempDir(), "fold.log"), logstore.Options{})
	testkit.Must(t, err)
	b := runtime.NewBuilder(bucket, s, runtime.Options{Logger: slog.New(slog.DiscardHandler)})
	runs, err := delimitedv1fold.RegisterRun(b)
	testkit.Must(t, err)
	f, err := b.Start(ctx)
	testkit.Must(t, err)
	defer func() { testkit.Must(t, f.Close()) }()
	rev, err := delimitedv1fold.NewRunWriter(bucket).Put(ctx, &delimitedv1.Run{
		At: &timestamppb.Timestamp{Seconds: 5, Nanos: 6}, Took: durationpb.New(-time.Millisecond), Retries: []*timestamppb.Timestamp{{Seconds: 7}},
	})
	testkit.Must(t, err)
	testkit.Must(t, f.WaitApplied(ctx, rev))
	_, found, err := runs.Get(ctx, delimitedv1fold.RunKey{At: runtime.Time{Seconds: 5, Nanos: 6}})
	testkit.Must(t, err)
	took, err := runs.CountByTook(ctx, runtime.SpanOf(-time.Millisecond))
	testkit.Must(t, err)
	retried, err := runs.CountByRetry(ctx, runtime.Time{Seconds: 7})
	testkit.Must(t, err)
	if !found || took != 1 || retried != 1 {
		t.Errorf("found %v, %d by duration, %d by retry", found, took, retried)
	}
}

package golden

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	delimitedv1 "github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/delimited/gen/delimited/v1"
	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/delimited/gen/delimited/v1/delimitedv1fold"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func TestDelimitedTimesInKeysAndIndexes(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	bucket := kvtest.NewLog(kvtest.Options{Bucket: "edge"})
	s, err := logstore.Open(filepath.Join(t.TempDir(), "fold.log"), logstore.Options{})
	check(err)
	b := fold.NewBuilder(bucket, s, fold.Options{Logger: slog.New(slog.DiscardHandler)})
	runs, err := delimitedv1fold.RegisterRun(b)
	check(err)
	f, err := b.Start(ctx)
	check(err)
	defer func() { check(f.Close()) }()
	rev, err := delimitedv1fold.NewRunWriter(bucket).Put(ctx, &delimitedv1.Run{
		At: &timestamppb.Timestamp{Seconds: 5, Nanos: 6}, Took: durationpb.New(-time.Millisecond), Retries: []*timestamppb.Timestamp{{Seconds: 7}},
	})
	check(err)
	check(f.WaitApplied(ctx, rev))
	_, found, err := runs.Get(ctx, delimitedv1fold.RunKey{At: fold.Time{Seconds: 5, Nanos: 6}})
	check(err)
	took, err := runs.CountByTook(ctx, fold.SpanOf(-time.Millisecond))
	check(err)
	retried, err := runs.CountByRetry(ctx, fold.Time{Seconds: 7})
	check(err)
	if !found || took != 1 || retried != 1 {
		t.Errorf("found %v, %d by duration, %d by retry", found, took, retried)
	}
}

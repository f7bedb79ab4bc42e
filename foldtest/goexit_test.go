package foldtest_test

import (
	"context"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	lb "github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1/lbv1fold"
)

func TestAHookThatEndsItsGoroutineStopsTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wantCause := func(call string, err error) {
			t.Helper()
			if want := "as t.Fatal does"; err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s returned %v, want an error with %q", call, err, want)
			}
		}
		fatal := onBackends(func(context.Context) error {
			runtime.Goexit()
			return nil
		})
		bucket := foldtest.Shared()

		db, err := fold.Open(t.Context(), nil, "store", lb.Edge, bucket, foldtest.Disk(), fatal)
		testkit.Must(t, err)
		wantCause("Put", putBackend(t.Context(), db))
		testkit.Must(t, db.Close())

		_, err = fold.Open(t.Context(), nil, "store", lb.Edge, bucket, foldtest.Disk(), fatal)
		wantCause("Open", err)
	})
}

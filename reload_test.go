package fold_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/sandbox"
	"github.com/typedfold/fold/runtime/store"
)

func TestTheHintOfALockedStoreNamesOverlap(t *testing.T) {
	ctx, dir, bucket := testkit.Context(t), t.TempDir(), foldtest.Shared()
	db, err := fold.Open(ctx, nil, dir, routesv1fold.Edge, bucket)
	testkit.Must(t, err)
	defer db.Close()

	_, err = fold.Open(ctx, nil, dir, routesv1fold.Edge, bucket)
	if hint := fold.Hint(err); !errors.Is(err, store.ErrLocked) || !strings.Contains(hint, "fold.Overlap") {
		t.Errorf("got %v with the hint %q, want ErrLocked with one that names fold.Overlap", err, hint)
	}
}

func TestAnEmptyBucketNameIsRefused(t *testing.T) {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()

	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge, func(c *fold.Config) { c.BucketName = "" })
	if err == nil {
		_ = db.Close()
	}

	const want = `Config.BucketName is empty; set a name, or keep the default "edge"`
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want an error with %q", err, want)
	}
}

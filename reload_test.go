package fold_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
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

func TestAnEmptyBucketNameIsThatOfTheSchema(t *testing.T) {
	var got string
	foldtest.Open(t, routesv1fold.Edge, func(c *fold.Config) {
		open := c.Buckets
		c.BucketName = ""
		c.Buckets = func(name string, cfg fold.BucketConfig, create bool) (kv.Bucket, error) {
			got = name
			return open(name, cfg, create)
		}
	})

	if want := routesv1fold.Edge.Bucket(); got != want {
		t.Errorf("opened the bucket %q, want %q", got, want)
	}
}

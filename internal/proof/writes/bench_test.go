package writes

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	pairsv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/pairs/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/pairs/v1/pairsv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime"
)

type pairsDB = fold.DB[pairsv1fold.EdgeTables]

func openPairs(b *testing.B) *pairsDB {
	nc := testkit.Value(natstest.New(b).Connect())
	b.Cleanup(nc.Close)
	create := fold.CreateBucket(fold.BucketConfig{})
	db := testkit.Value(fold.Open(b.Context(), nc, b.TempDir(), pairsv1fold.Edge, create, nodetest.NoBallast))
	b.Cleanup(func() { testkit.Must(b, db.Close()) })
	return db
}

// putInBatches gives some rows a stamp, with size of them in each batch. It returns the last revision.
func putInBatches(b *testing.B, db *pairsDB, rows, size int, stamp string) runtime.Seq {
	for first := 0; first < rows; first += size {
		batch := db.NewBatch()
		for id := first; id < first+size; id++ {
			db.Tables.Left.PutIn(batch, &pairsv1.Left{Id: fmt.Sprint(id), Stamp: stamp})
		}
		testkit.Must(b, batch.Commit(b.Context()))
	}
	return runtime.Seq(testkit.Value(db.Tables.Left.Put(b.Context(), &pairsv1.Left{Id: "end"})).Seq())
}

// BenchmarkRevertOfBatches reports the time of a revert as a multiple of that of the batches which it undoes.
func BenchmarkRevertOfBatches(b *testing.B) {
	for _, c := range []struct{ rows, size int }{{2, 2}, {2000, 2}, {30_000, 300}} {
		b.Run(fmt.Sprint(c.rows, " rows in batches of ", c.size), func(b *testing.B) {
			db := openPairs(b)
			var ratios float64
			for b.Loop() {
				good := putInBatches(b, db, c.rows, min(c.rows, 500), "good")
				began := b.Elapsed()
				putInBatches(b, db, c.rows, c.size, "bad")
				written := b.Elapsed()
				back := fold.RevertOptions{ToRevision: good}
				got := testkit.Value(db.Tables.Left.Revert(b.Context(), pairsv1fold.LeftAll(), back))
				if len(got.Restored) != c.rows {
					b.Fatalf("the revert restores %d rows, want %d", len(got.Restored), c.rows)
				}
				ratios += float64(b.Elapsed()-written) / float64(written-began)
			}
			b.ReportMetric(ratios/float64(b.N), "x-batches")
		})
	}
}

func BenchmarkFirstPassOfReconcile(b *testing.B) {
	db := openPairs(b)
	putInBatches(b, db, 50_000, 500, "")
	b.Run("List", func(b *testing.B) {
		for b.Loop() {
			for _, err := range db.Tables.Left.List(b.Context(), pairsv1fold.LeftAll()) {
				testkit.Must(b, err)
			}
		}
	})
	b.Run("Reconcile", func(b *testing.B) {
		nothing := func(context.Context, pairsv1fold.LeftKey, *pairsv1.Left) error { return nil }
		for b.Loop() {
			ctx, stop := context.WithCancel(b.Context())
			end := fold.AfterFirstPass(func(context.Context) error { stop(); return nil })
			if err := db.Tables.Left.Reconcile(ctx, nothing, end); !errors.Is(err, context.Canceled) {
				b.Fatalf("Reconcile returns %v, want %v", err, context.Canceled)
			}
		}
	})
}

package nodes

import (
	"context"
	"errors"
	"fmt"
	"iter"
	goruntime "runtime"
	"sync"
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	lookedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1/lookedv1fold"
	"github.com/typedfold/fold/runtime/store"
)

// TestReadersCommitsHooksAndCloseOverlap is for the race detector. Batches move the name "moving" between rows, while
// each kind of reader looks for it. Close comes while both still run. The second start has the rows in its mapped file.
func TestReadersCommitsHooksAndCloseOverlap(t *testing.T) {
	bucket, dir := foldtest.Shared(), t.TempDir()
	writer := foldtest.Open(t, lookedv1fold.Test, bucket)
	testkit.Must(t, moveName(t.Context(), writer, 0))
	for range 3 {
		overlapOnce(t, writer, bucket, dir)
	}
}

type serviceDB = fold.DB[lookedv1fold.TestTables]

const movingRows = 4

// moveName writes all rows in one batch. They share a host, and one of them has the name "moving".
func moveName(ctx context.Context, db *serviceDB, round int) error {
	batch := db.NewBatch()
	for id := range movingRows {
		row := serviceNamed(fmt.Sprintf("row%d-%d", id, round))
		if id == round%movingRows {
			row = serviceNamed("moving")
		}
		row.Id, row.Hosts = uint32(id), append(row.Hosts, "shared")
		db.Tables.Service.PutIn(batch, row)
	}
	return batch.Commit(ctx)
}

func overlapOnce(t *testing.T, writer *serviceDB, bucket fold.Option, dir string) {
	desc, calls, enough := lookedv1fold.ServiceDesc, 0, make(chan struct{}, 1)
	follow := func(context.Context, fold.Changes) error {
		calls++
		if calls == 100 {
			enough <- struct{}{}
		}
		return nil
	}
	tokens := fold.Derive(desc, func(s *lookedv1.Service) (string, error) { return string(s.GetToken()), nil })
	db, err := fold.Open(testkit.Context(t), nil, dir, lookedv1fold.Test,
		bucket, tokens.Option(), fold.Follow(follow, desc), fold.Logger(testkit.Logger(t, "node")))
	testkit.Must(t, err)
	defer db.Close()

	var wg sync.WaitGroup
	defer wg.Wait()
	running, stop := context.WithCancel(t.Context())
	defer stop()
	round := 0
	work := readersOf(t.Context(), db, tokens)
	work["the writer"] = func() (bool, error) {
		round++
		return true, moveName(t.Context(), writer, round)
	}
	for name, once := range work {
		wg.Go(func() {
			for running.Err() == nil {
				right, err := once()
				if errors.Is(err, store.ErrClosed) || errors.Is(err, fold.ErrStopped) {
					return
				}
				if err != nil || !right {
					t.Errorf("%s has a wrong result; its error is %v", name, err)
					return
				}
				goruntime.Gosched()
			}
		})
	}
	testkit.Receive(t, "100 commits", enough)
	testkit.Must(t, db.Close())
}

func oneHasTheToken(rows iter.Seq2[lookedv1fold.ServiceKey, *lookedv1.Service]) bool {
	count := map[string]int{}
	for _, row := range rows {
		count[string(row.GetToken())]++
	}
	return count["moving"] == 1
}

// readersOf returns one read of each kind. A read reports whether its result is right.
func readersOf(
	ctx context.Context, db *serviceDB, tokens *fold.Derived[lookedv1fold.ServiceKey, string],
) map[string]func() (bool, error) {
	services, key := db.Tables.Service, lookedv1fold.ServiceKey{Tenant: "t"}
	return map[string]func() (bool, error){
		"Peek": func() (bool, error) {
			row, _ := services.Peek(key)
			return row.GetTenant() == "t", nil
		},
		"PeekBy": func() (bool, error) {
			row, _ := services.PeekByAlias("moving")
			return string(row.GetToken()) == "moving", nil
		},
		"PeekAllBy": func() (bool, error) {
			n := 0
			for range services.PeekAllByHost("shared") {
				n++
			}
			return n == movingRows, nil
		},
		"PeekAll": func() (bool, error) {
			return oneHasTheToken(services.PeekAll(lookedv1fold.ServiceAll())), nil
		},
		"PeekAllBy of a plain index": func() (bool, error) {
			return oneHasTheToken(services.PeekAllByAge("t")), nil
		},
		"Derived": func() (bool, error) {
			count := map[string]int{}
			for _, token := range tokens.All() {
				count[token]++
			}
			return count["moving"] == 1, nil
		},
		"Get": func() (bool, error) {
			row, _, err := services.Get(ctx, key)
			return row.GetTenant() == "t", err
		},
		"GetBy": func() (bool, error) {
			row, _, err := services.GetByAlias(ctx, "moving")
			return string(row.Value.GetToken()) == "moving", err
		},
		"Count": func() (bool, error) {
			n, err := services.Count(ctx, lookedv1fold.ServiceByTenant("t"))
			return n == movingRows, err
		},
		"Watch": func() (bool, error) {
			for e, err := range services.Watch(ctx, nil, fold.WithOld()) {
				return e.New.GetTenant() == "t", err
			}
			return false, nil
		},
		"Status": func() (bool, error) { return db.Status().RejectedKeys == 0, nil },
	}
}

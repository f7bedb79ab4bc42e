package trial

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/life/record"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
)

var errPlanned = errors.New("this failure is planned")

// revision is a revision that came from another client.
type revision uint64

func (r revision) Seq() uint64 { return uint64(r) }

// overwriteOnTheWay has a watch skip a write. The cursor passes that write, and the value that has replaced it is held back.
// The bucket has no atomic batches. Otherwise the fold would commit all of this at once.
func overwriteOnTheWay(t *trial) {
	t.put("first", "old")
	old := t.put("a", "old")
	newer := newGate("new")
	db := t.open("node", smallCommits, stopAt(newer))
	t.pauseWatches(time.Now().Add(patience))

	var calls errgroup.Group
	readAfter := func(question record.Question, err error) error {
		if err == nil {
			t.saw(question, "old value: %t", t.read(db, "a") == "old")
		}
		return err
	}
	calls.Go(func() error {
		_, err := db.Tables.Item.Put(t.ctx, item("a", "own"))
		return readAfter(record.AfterSkippedPut, err)
	})
	var own uint64
	t.until("the write", func() bool {
		entry, err := t.bucket.Get(t.ctx, key("a").String())
		t.must(err)
		own = entry.Revision()
		return own > old
	})
	calls.Go(func() error { return readAfter(record.AfterSkippedWait, db.WaitApplied(t.ctx, revision(own))) })
	calls.Go(func() error { return readAfter(record.AfterSkippedSync, db.Sync(t.ctx)) })
	for i := range 50 {
		t.put(fmt.Sprint(i), "between")
	}
	t.put("a", newer.stamp)
	t.pauseWatches(time.Now())
	t.openLate(newer)
	t.must(calls.Wait())
}

// pauseWatches keeps the server from delivering updates until a time.
func (t *trial) pauseWatches(until time.Time) {
	stream := t.stream()
	consumers := stream.ConsumerNames(t.ctx)
	for name := range consumers.Name() {
		_, err := stream.PauseConsumer(t.ctx, name, until)
		t.must(err)
	}
	t.must(consumers.Err())
}

// writeLargeBatch writes a batch that has more rows than a commit should.
func writeLargeBatch(t *trial) {
	t.allowBatches()
	var commits atomic.Int64
	db := t.open("node", smallCommits, onApply(func([]lifev1fold.ItemEvent) { commits.Add(1) }))
	batch := db.NewBatch()
	for i := range 20 {
		db.Tables.Item.PutIn(batch, item(fmt.Sprint(i), "batch"))
	}
	t.must(batch.Commit(t.ctx))
	t.saw(record.CommitsOfABatch, "%d", commits.Load())
}

// failDerivedValue changes two rows. The function of a derived value fails on one of them.
func failDerivedValue(t *trial) {
	t.put("a", "old")
	t.put("b", "old")
	stamps := fold.Derive(lifev1fold.ItemDesc, func(row *lifev1.Item) (string, error) {
		if row.GetStamp() == "bad" {
			return "", errPlanned
		}
		return row.GetStamp(), nil
	})
	db := t.open("node", stamps.Option())
	t.put("a", "bad")
	t.put("b", "new")
	t.must(db.Sync(t.ctx))
	a, _ := stamps.Get(key("a"))
	b, _ := stamps.Get(key("b"))
	t.saw(record.AfterDeriveFails, "rows %s and %s, values %s and %s, %d rejected", t.read(db, "a"), t.read(db, "b"), a, b, db.Status().RejectedKeys)
}

// failReconcile changes a row during its call, and fails the first call for the new value.
func failReconcile(t *trial) {
	t.put("a", "old")
	db := t.open("node")
	var running atomic.Int64
	var overlapped, failed, done atomic.Bool
	call := func(_ context.Context, _ lifev1fold.ItemKey, row *lifev1.Item) error {
		overlapped.CompareAndSwap(false, running.Add(1) > 1)
		defer running.Add(-1)
		switch {
		case row.GetStamp() == "old":
			t.put("a", "new")
			time.Sleep(chance)
		case !failed.Swap(true):
			return errPlanned
		default:
			done.Store(true)
		}
		return nil
	}
	go func() { t.must(db.Tables.Item.Reconcile(t.ctx, call, fold.Workers(2))) }()
	succeeded := t.within(patience/4, done.Load)
	t.saw(record.AfterReconcileFails, "succeeded: %t, overlapped: %t", succeeded, overlapped.Load())
}

package writes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	lookedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1"
	looked "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1/lookedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// pairOf returns a batch that puts two rows of a caller.
func (n *node) pairOf(caller int, aliases ...string) *fold.Batch {
	b := n.NewBatch()
	n.PutIn(b, row(fmt.Sprint("a", caller), aliases...))
	n.PutIn(b, row(fmt.Sprint("b", caller)))
	return b
}

// commitBehindOne commits some batches while an earlier one is on its way.
func (n *node) commitBehindOne(w *world, batches ...*fold.Batch) []error {
	send, first := n.hold(func() error { return n.pairOf(0).Commit(w.Context()) })
	errs := make([]error, len(batches))
	var all sync.WaitGroup
	for i, b := range batches {
		all.Go(func() { errs[i] = b.Commit(w.Context()) })
		time.Sleep(time.Millisecond) // on virtual time, so that it waits in the lane
	}
	send()
	testkit.Must(w, <-first)
	all.Wait()
	return errs
}

func TestFormatOfJoinedBatches(t *testing.T) {
	inWorld(t, "", func(w *world) {
		n := w.node()
		n.commitBehindOne(w, n.pairOf(1), n.pairOf(2))
		var got []string
		for _, m := range w.messages()[2:] {
			h := m.Header
			got = append(got, h.Get("Fold-Batch")+" "+h.Get("Fold-Joined")+" "+h.Get("Fold-Bound"))
		}
		testkit.Released(w.T, "the headers of two joined batches", strings.Join(got, ", "),
			"1/4 1/2 2, 2/4 2/2 2, 3/4 1/2 2, 4/4 2/2 2")
	})
}

func TestJoinedBatchesFailAndRevertSeparately(t *testing.T) {
	inWorld(t, "", func(w *world) {
		n, ctx := w.node(), w.Context()
		testkit.Value(n.Put(ctx, row("taken")))
		conflicting := n.pairOf(2)
		n.CreateIn(conflicting, row("taken"))
		batches := []*fold.Batch{n.pairOf(1, "one"), conflicting, n.pairOf(3, "three"), n.pairOf(4)}

		for i, err := range n.commitBehindOne(w, batches...) {
			failed, _ := errors.AsType[*kv.BatchError](err)
			isRight := (i != 1 && err == nil) || (i == 1 && errors.Is(err, kv.ErrKeyExists) && failed.Index == 2)
			if !isRight {
				w.Errorf("batch %d: got %v, want that only the third row of batch 1 conflicts", i, err)
			}
		}
		if last := w.messages(); last[len(last)-1].Header.Get("Fold-Batch") != "6/6" {
			w.Errorf("the last message has the headers %v, want the end of six joined rows", last[len(last)-1].Header)
		}

		undone := testkit.Value(n.Revert(ctx, looked.ServiceAll(), fold.RevertOptions{
			Batch: fold.Seq(batches[2].Revision().Seq()),
		}))
		if want := []looked.ServiceKey{key("a3"), key("b3")}; !slices.Equal(undone.Deleted, want) {
			w.Errorf("the revert has deleted %v, want %v", undone.Deleted, want)
		}
	})
}

func TestATransactionOfOneRowIsAPlainWrite(t *testing.T) {
	inWorld(t, "", func(w *world) {
		n, ctx := w.node(), w.Context()
		var batch *fold.Batch
		testkit.Must(w, n.Transact(ctx, func(ctx context.Context, b *fold.Batch) error {
			_, _, err := n.GetIn(ctx, b, key("one"))
			n.PutIn(b, row("one"))
			batch = b
			return err
		}))
		if h := w.messages()[0].Header; h.Get("Nats-Batch-Id") != "" || h.Get("Fold-Batch") != "1/1" {
			w.Errorf("got the headers %v, want only fold's own for a batch", h)
		}
		if got := batch.Revision().Seq(); got != 1 {
			w.Errorf("the batch has revision %d, want 1", got)
		}
	})
}

func TestARepeatedTransactionHasReadItsRowsBeforeItsFunction(t *testing.T) {
	inWorld(t, "", func(w *world) {
		n, rival, ctx := w.writer(), w.writer(), w.Context()
		var requests []int
		testkit.Must(w, runtime.Transact(ctx, n.bucket, func(inner context.Context, b *fold.Batch) error {
			n.requests()
			for i := range 5 {
				testkit.Must(w, errOfIn(n.GetIn(inner, b, key(fmt.Sprint("t", i)))))
			}
			if requests = append(requests, len(n.requests())); len(requests) == 1 {
				testkit.Value(rival.Put(ctx, row("t4")))
			}
			n.PutIn(b, row("t0"))
			return nil
		}))
		if len(requests) != 2 || requests[0] < 5 || requests[1] != 0 {
			w.Errorf("the calls of the function sent %v requests, want one for each row, and then none", requests)
		}
	})
}

func errOfIn(_ *lookedv1.Service, _ bool, err error) error { return err }

func TestGetRowInHasTheDeadline(t *testing.T) {
	inWorld(t, "", func(w *world) {
		w.configure(func(c *jetstream.StreamConfig) { c.AllowMsgTTL = true })
		n, ctx := w.node(), w.Context()
		testkit.Value(n.With(fold.WithTTL(time.Hour)).Service.Put(ctx, row("brief")))
		want, _, err := n.GetRow(ctx, key("brief"))
		testkit.Must(w, err)

		testkit.Must(w, n.Transact(ctx, func(ctx context.Context, b *fold.Batch) error {
			got, exists, err := n.GetRowIn(ctx, b, key("brief"))
			if !exists || got.Rev != want.Rev || !got.Time.Equal(want.Time) || !got.Expires.Equal(want.Expires) {
				w.Errorf("got %+v (%v), want %+v", got, err, want)
			}
			n.PutIn(b, got.Value)
			if own, _, err := n.GetRowIn(ctx, b, key("brief")); own.Rev.Seq() != 0 || !own.Expires.Equal(want.Expires) {
				w.Errorf("after its write, got %+v (%v), want no revision, and the same deadline", own, err)
			}
			if none, exists, err := n.GetRowIn(ctx, b, key("none")); exists || none.Value.GetTenant() != "none" {
				w.Errorf("got %+v (%v) for an absent row, want only the fields of its key", none, err)
			}
			return nil
		}))
	})
}

// tappedBucket opens the bucket on a connection that sends through write.
func (w *world) tappedBucket(write func(net.Conn, []byte) (int, error)) *natskv.Bucket {
	nc := testkit.Value(natstest.Connect(w.server.URL(), w.server.Tap(write, nil)))
	w.Cleanup(nc.Close)
	return testkit.Value(natskv.Open(w.Context(), testkit.Value(jetstream.New(nc)), "test", natskv.BucketConfig{}))
}

func putsOf(keys ...string) (b kv.Batch) {
	for _, key := range keys {
		b.Ops = append(b.Ops, kv.BatchOp{Kind: kv.BatchPut, Key: key, Value: []byte("v")})
	}
	return b
}

func TestTheLostReplyOfAJoinedBatchIsLookedUp(t *testing.T) {
	inWorld(t, "", func(w *world) {
		b := w.tappedBucket(func(c net.Conn, p []byte) (int, error) {
			if bytes.Contains(p, []byte("Nats-Batch-Commit")) {
				p = bytes.ReplaceAll(p, []byte(" _INBOX."), []byte(" _OTHER."))
			}
			return c.Write(p)
		})
		var callers sync.WaitGroup
		for i := range 3 {
			callers.Go(func() {
				if _, err := b.WriteBatch(w.Context(), putsOf(fmt.Sprint("a", i), fmt.Sprint("b", i))); err != nil {
					w.Errorf("caller %d: got %v, want nil", i, err)
				}
			})
			time.Sleep(time.Millisecond)
		}
		callers.Wait()
	})
}

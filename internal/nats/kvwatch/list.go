package kvwatch

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	// listStall is how long a listing may make no progress before it fails.
	listStall = 30 * time.Second
	// listTries is how many consumers a listing creates at most, and listPause is the first pause between two.
	listTries, listPause = 5, 50 * time.Millisecond
)

// List is a re-list that stops once the frontier has reached the log's head and nothing is pending. A key that is
// overwritten meanwhile moves behind that head, and the pending count may not show it yet, so list then reads the head
// once more and continues up to it.
func (src *Source) List(ctx context.Context, scope kv.Scope, kind Kind, visit func(*kv.Update) bool) error {
	return src.ListFrom(ctx, kv.OpenRequest{Scope: scope}, "", kind, visit)
}

// ListFrom lists for a request, which may have a cursor. A filter that is not empty replaces those of the request's
// scope. It must be at least as narrow.
//
// It starts again if it loses its consumer before it has visited anything.
func (src *Source) ListFrom(
	ctx context.Context, req kv.OpenRequest, filter string, kind Kind, visit func(*kv.Update) bool,
) error {
	visited := false
	noteVisit := func(u *kv.Update) bool {
		visited = true
		src.stream.EndIfOverdue(u)
		return visit(u)
	}

	for try := 1; ; try++ {
		err := src.listOnce(ctx, req, filter, kind, noteVisit)
		lost, ok := errors.AsType[*lostError](err)
		if !ok || !lost.ofConsumer || visited || try == listTries {
			return err
		}

		if backoff.Sleep(ctx, backoff.Shorten(backoff.Double(listPause, try-1, time.Second))) != nil {
			return errors.Join(err, context.Cause(ctx))
		}
	}
}

// listOnce lists with one consumer.
func (src *Source) listOnce(
	ctx context.Context, req kv.OpenRequest, filter string, kind Kind, visit func(*kv.Update) bool,
) error {
	w, err := src.open(ctx, req, filter, kind)
	if err != nil {
		return err
	}
	defer w.abandon(ctx)
	if more, err := w.listUpTo(ctx, w.info.Last, visit); err != nil || !more {
		return err
	}
	info, err := w.bounds(ctx)
	if err != nil {
		return jsclient.AsBucketError(src.stream.Bucket, err)
	}
	_, err = w.listUpTo(ctx, info.State.LastSeq, visit)
	return err
}

// listUpTo visits the updates up to head, and returns false if visit did.
func (w *watch) listUpTo(ctx context.Context, head uint64, visit func(*kv.Update) bool) (more bool, err error) {
	w.plan.goal.rev, w.plan.received = head, unprobed
	for d := (kv.Delivery{Frontier: w.out.reported.rev}); d.Frontier < head || d.Pending > 0; {
		if d, err = w.listed(ctx, d); err != nil {
			return false, err
		}
		for i := range d.Updates {
			if !visit(&d.Updates[i]) {
				return false, nil
			}
		}
		clear(d.Updates)
	}
	return true, nil
}

// listed is Next with the timeout listStall.
func (w *watch) listed(ctx context.Context, d kv.Delivery) (kv.Delivery, error) {
	patience := listStall + jsclient.KeyWalk(w.info.Subjects)
	ctx, cancel := context.WithTimeoutCause(ctx, patience, fmt.Errorf("no delivery for %v", patience))
	defer cancel()
	d.Updates = d.Updates[:0]
	d, err := w.Next(ctx, d, 1000, 8<<20)
	if err != nil {
		return d, errors.Join(err, context.Cause(ctx))
	}
	return d, nil
}

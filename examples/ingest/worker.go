package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/typedfold/fold/client"
)

// worker copies items from a source to a stream exactly once while it is the owner.
type worker struct {
	c    *client.Client
	addr string
	name string
	ttl  time.Duration
	// items is the number of items in the source, which can be replayed from any item.
	items uint64
	pace  time.Duration
	say   io.Writer
}

// flight is the maximum number of unacknowledged appends.
const flight = 32

// header names the record header with the item's number, so progress is stored with the data.
const header = "item"

// run works until every item is in the stream.
func (w *worker) run(ctx context.Context) error {
	for {
		t, err := w.c.Campaign(ctx, w.addr, w.ttl)
		if err != nil {
			return err
		}
		fmt.Fprintf(w.say, "%s owns %s\n", w.name, t.Token())
		err = w.own(t)
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		}
		// After any error, even a mismatch or a lost ack, the next term resumes from the stream.
		fmt.Fprintf(w.say, "%s is no longer the owner: %v\n", w.name, err)
	}
}

// own ingests during one term.
func (w *worker) own(t *client.Term) error {
	defer t.Resign()
	ctx := t.Context()
	// Earlier owners can no longer append, so all their records are below the tail.
	tail, err := w.c.Tail(ctx, w.addr)
	if err != nil {
		return err
	}
	item, err := w.resume(ctx, tail.SeqNum)
	if err != nil {
		return err
	}
	fmt.Fprintf(w.say, "%s resumes with item %d at %d\n", w.name, item, tail.SeqNum)
	p, err := w.c.OpenStream(ctx, w.addr, client.WithFencingToken(t.Token()))
	if err != nil {
		return err
	}
	err = w.ingest(ctx, p, item, tail.SeqNum)
	return errors.Join(err, p.Close(ctx))
}

// resume returns the first item that is not in the stream.
func (w *worker) resume(ctx context.Context, tail uint64) (uint64, error) {
	if tail == 0 {
		return 0, nil
	}
	for rec, err := range w.c.Read(ctx, w.addr, client.ReadOptions{SeqNum: tail - 1, Limit: 1}) {
		if err != nil {
			return 0, err
		}
		last, err := itemOf(rec)
		return last + 1, err
	}
	return 0, fmt.Errorf("record %d not found", tail-1)
}

func itemOf(rec client.SequencedRecord) (uint64, error) {
	for _, h := range rec.Headers {
		if h.Name == header {
			return strconv.ParseUint(string(h.Value), 10, 64)
		}
	}
	return 0, fmt.Errorf("record %d has no header %q", rec.SeqNum, header)
}

// ingest appends the remaining items. Each append has an expected sequence number, so a resend
// after a lost connection is not duplicated, and a mismatch also fails all later appends.
func (w *worker) ingest(ctx context.Context, p *client.Producer, item, next uint64) error {
	var waiting []*client.Ticket
	for ; item < w.items || len(waiting) > 0; item++ {
		if item < w.items {
			rec := client.Record{Body: fmt.Appendf(nil, "reading %d", item), Headers: []client.Header{{Name: header, Value: strconv.AppendUint(nil, item, 10)}}}
			waiting = append(waiting, p.SubmitMatch(ctx, next, rec))
			next++
			if w.pace > 0 && !pause(ctx, w.pace) {
				return context.Cause(ctx)
			}
		}
		if len(waiting) < flight && item < w.items {
			continue
		}
		if _, err := waiting[0].Wait(ctx); err != nil {
			return err
		}
		waiting = waiting[1:]
	}
	return nil
}

func pause(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/typedfold/fold/client"
)

// election elects one worker at a time on a separate stream. Each claim or renewal is appended at
// an expected sequence number, so only one of two concurrent claims wins. No clocks are compared: a
// worker claims after ttl of local time without a new record.
//
// A paused worker may resume after its term has ended. The fencing token rejects its writes.
type election struct {
	c    *client.Client
	addr string
	name string
	ttl  time.Duration
}

// term is one period of ownership, with a unique number.
type term struct {
	e      *election
	number uint64 // of the claim
	next   uint64 // of the next renewal
}

// errLost means that another worker ended the term, or that its renewal failed.
var errLost = errors.New("the term is lost")

// win waits until this worker is the owner.
func (e *election) win(ctx context.Context) (*term, error) {
	var seen client.Tail
	since, known := time.Now(), false
	for {
		tail, err := e.c.Tail(ctx, e.addr)
		switch {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case err != nil:
			known = false // renewals may be missed, so restart the timer
		case !known || tail != seen:
			seen, since, known = tail, time.Now(), true
		}
		if known && (seen.SeqNum == 0 || time.Since(since) >= e.ttl) {
			r, err := e.c.AppendMatch(ctx, e.addr, seen.SeqNum, client.Bodies([]byte("claim "+e.name))...)
			if err == nil {
				return &term{e: e, number: r.Start.SeqNum, next: r.End.SeqNum}, nil
			}
			known = false // lost the race, or the outcome is unknown
		}
		if !pause(ctx, e.ttl/5) {
			return nil, ctx.Err()
		}
	}
}

// hold renews the term until ctx ends, or the term does.
func (t *term) hold(ctx context.Context) error {
	for {
		if !pause(ctx, t.e.ttl/3) {
			return ctx.Err()
		}
		renewing, cancel := context.WithTimeout(ctx, t.e.ttl/2)
		r, err := t.e.c.AppendMatch(renewing, t.e.addr, t.next, client.Bodies([]byte("renew "+t.e.name))...)
		cancel()
		if err != nil {
			return fmt.Errorf("%w: %w", errLost, err)
		}
		t.next = r.End.SeqNum
	}
}

// token returns the term's unique fencing token.
func (t *term) token() string { return fmt.Sprintf("term-%d", t.number) }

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

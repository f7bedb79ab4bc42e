package kvwatch

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
)

// This file finds the moments at which the consumer had nothing left to deliver, for kv.Delivery.Drained. Package settle takes
// such a moment as proof that the newer value of every skipped write has arrived. A heartbeat alone does not show one:
//
//	revision 7   a = 1    removed from the bucket when revision 9 arrived
//	revision 8   b = 1    ◄ delivered with a pending count of 1, and followed by a heartbeat
//	revision 9   a = 2    not delivered yet
//
// The server sends a heartbeat at the end of the stream, but also when somebody asks for the consumer's info. If this one
// counted as the end, revision 8 would be settled while reads see neither value of key a. A pending count of 0 is no proof
// alone either, since it can lag the stream.
//
// So a heartbeat counts only while the pending count is 0. Once 9 has arrived, the watch asks for another heartbeat, with a
// pull request that is too small to take a message. It then reports 9 as drained.

const (
	// drainedReply is the last token of the reply subject of a request for a heartbeat.
	drainedReply   = ".drained"
	drainedExpires = 5 * time.Millisecond
)

// lookaheadReads limits the concurrent requests of HasAfter.
const lookaheadReads = 64

// drainState is part of inflow.
type drainState struct {
	at     uint64 // for kv.Delivery, until the buffers are swapped
	latest uint64 // the highest so far

	asked  bool // at any time; from then on each new one is reported
	wanted bool
	goal   uint64 // the lowest revision that a caller wants the frontier to reach, or 0
	// open means that a request has had no answer yet. It was sent after this many deliveries.
	open     bool
	received uint64
}

// replicaCheck guards against a consumer on a replica that is catching up. Such a replica skips overwritten messages, and gets their
// newer values later. It has done all its skipping when it reaches the head at which the watch opened. So its end counts only from
// a head that the leader reports after that.
type replicaCheck struct {
	due       bool
	reachedAt int64  // the server time at which the consumer had reached the first head, or 0
	floor     uint64 // the later head
}

// noteReachedLocked records the time if the consumer has just reached the head at which the watch opened.
func (w *watch) noteReachedLocked() {
	if c := &w.in.replica; c.due && c.reachedAt == 0 && max(w.in.last.rev, w.in.position.Scanned) >= w.info.Last {
		c.reachedAt = max(w.clock.Load().now(), 1)
	}
}

// noteLeader passes an answer of the leader to the replicaCheck.
func (w *watch) noteLeader(info *jetstream.StreamInfo) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if c := &w.in.replica; c.due && c.reachedAt != 0 && max(kvstream.Nanos(info.TimeStamp), 1) >= c.reachedAt {
		*c = replicaCheck{floor: info.State.LastSeq}
		w.requestDrainedLocked()
	}
}

// AskDrained asks for the next kv.Delivery.Drained. If that has reached goal, the watch moves its frontier there. Any
// goroutine may call it.
func (w *watch) AskDrained(goal uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	d := &w.in.drain
	if goal != 0 && (d.goal == 0 || goal < d.goal) {
		d.goal = goal
	}
	d.asked, d.wanted = true, true
	w.requestDrainedLocked()
}

// mayBeDrainedLocked reports whether a heartbeat would now prove that the consumer has nothing to deliver. The server sends one
// when the consumer has read to the end of the stream. It also does when a bulk request or a request for the consumer's info
// arrives. So a heartbeat counts only together with a pending count of 0, which is no proof alone either. A snapshot's request
// must be the only one.
func (w *watch) mayBeDrainedLocked() bool {
	return w.in.last.pending == 0 && !w.puller.Waiting() && !w.in.snapshot.active() && !w.in.replica.due
}

// requestDrainedLocked asks for a heartbeat if one is wanted and may be of use. The request has room for one byte, so it never
// takes a message. It ends without a heartbeat if a message is ready that no other request takes first.
func (w *watch) requestDrainedLocked() {
	d := &w.in.drain
	if !d.wanted || d.open || w.in.lost != nil || !w.mayBeDrainedLocked() {
		return
	}
	body := fmt.Appendf(nil, `{"batch":1,"max_bytes":1,"expires":%d,"idle_heartbeat":1}`, drainedExpires)
	d.open = w.stream.API.Conn.PublishRequest(w.nextSubject, w.inbox+drainedReply, body) == nil
	d.received = w.in.last.received
}

// drainedEndedLocked handles the end of a request. After a conflict the next one waits for the message that was ready.
func (w *watch) drainedEndedLocked(code string) {
	d := &w.in.drain
	d.open = false
	if code != jsapi.StatusConflict || w.in.last.received != d.received {
		w.requestDrainedLocked()
	}
}

// drainedLocked handles a heartbeat, whichever request it is for.
func (w *watch) drainedLocked(p jsapi.Position) {
	d := &w.in.drain
	if news := d.wanted || d.asked && p.Scanned > d.latest; !news || !w.mayBeDrainedLocked() || p.Scanned < w.in.replica.floor {
		return
	}
	if w.in.last.rev < d.goal && d.goal <= p.Scanned {
		w.offerHead(&mark{rev: p.Scanned})
	}
	*d = drainState{at: p.Scanned, latest: p.Scanned, asked: true}
	w.signal()
}

// HasAfter implements kv.Lookahead.
func (w *watch) HasAfter(ctx context.Context, rev uint64) (found bool, err error) {
	if found = w.lastDelivery().Scanned > rev; !found {
		if found, err = w.storedAfter(ctx, rev); err != nil {
			return false, &lostError{bucket: w.stream.Bucket, why: "the end of a batch can't be checked", err: err}
		}
	}
	if found {
		w.AskDrained(0)
	}
	return found, nil
}

// storedAfter reports whether a message after rev matches one of the watch's filters. STREAM.MSG.GET takes one filter,
// and the server does not answer it while it stores a batch.
func (w *watch) storedAfter(ctx context.Context, rev uint64) (bool, error) {
	var found atomic.Bool
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(lookaheadReads)
	filters, _ := w.req.Scope.Filters()
	for _, filter := range filters {
		g.Go(func() error {
			_, ok, err := w.stream.Read(ctx, jsclient.MsgGetRequest{Seq: rev + 1, NextFor: w.stream.Prefix + filter})
			if ok {
				found.Store(true)
			}
			return err
		})
	}
	err := g.Wait()
	return found.Load(), err
}

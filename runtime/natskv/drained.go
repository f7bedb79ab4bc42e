package natskv

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/nats/jsapi"
)

// This file finds the moments at which the consumer had nothing left to deliver, for kv.Delivery.Drained.

const (
	// drainedReply is the last token of the reply subject of a request for a heartbeat.
	drainedReply   = ".drained"
	drainedExpires = 5 * time.Millisecond
)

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
// arrives, which the pending count rules out. A snapshot's request must be the only one.
func (w *watch) mayBeDrainedLocked() bool {
	return w.in.last.pending == 0 && !w.puller.Waiting() && !w.in.snapshot.active()
}

// requestDrainedLocked asks for a heartbeat if one is wanted and may be of use. The request has room for one byte, so it never
// takes a message. It ends without a heartbeat if a message is ready that no other request takes first.
func (w *watch) requestDrainedLocked() {
	d := &w.in.drain
	if !d.wanted || d.open || w.in.lost != nil || !w.mayBeDrainedLocked() {
		return
	}
	body := fmt.Appendf(nil, `{"batch":1,"max_bytes":1,"expires":%d,"idle_heartbeat":1}`, drainedExpires)
	d.open, d.received = w.b.api.nc.PublishRequest(w.nextSubject, w.inbox+drainedReply, body) == nil, w.in.last.received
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
	if news := d.wanted || d.asked && p.Scanned > d.latest; !news || !w.mayBeDrainedLocked() {
		return
	}
	if w.in.last.rev < d.goal && d.goal <= p.Scanned {
		w.offerHead(&mark{rev: p.Scanned})
	}
	*d = drainState{at: p.Scanned, latest: p.Scanned, asked: true}
	w.signal()
}

package kvwatch

import (
	"context"
	"slices"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// maxIdleRoom is how much room a watch keeps in its buffers while it has nothing to receive.
const maxIdleRoom = 128

// watermarkEvery is the longest interval between the watermarks of an idle watch.
const watermarkEvery = time.Minute

// outflow is the returning side of a watch. It belongs to the reader.
type outflow struct {
	updates  []kv.Update
	at       int    // updates[at:] is not returned yet
	end      mark   // inflow.last when the buffers were swapped
	behind   bool   // updates, or the frontier after them, follow an interruption
	lagged   bool   // see inflow
	skipped  bool   // updates, or the frontier after them, may follow an eviction
	suspect  uint64 // kv.Delivery.SuspectUpTo, until it is reported
	emptyAt  uint64 // drainState.at, until it is reported
	returned mark   // Next has returned every update up to here
	reported mark   // the frontier, pending count and watermark of the last delivery
	timer    *time.Timer
	err      error // sticky error of Next
}

// take appends buffered updates to d and sets its frontier. It returns false if there is neither an update nor progress
// to report.
func (w *watch) take(ctx context.Context, d kv.Delivery, limit, maxBytes int) (_ kv.Delivery, ok bool, err error) {
	o := &w.out
	if o.drained() {
		if ok, err := w.refill(ctx); !ok {
			return d, false, err
		}
	}
	hasUpdates := !o.drained()
	d.Updates = o.moveTo(d.Updates, limit, maxBytes)
	if o.drained() {
		// The updates are valid even if the probe fails. The frontier then stays at them, and a later check finds the error.
		if err := w.applyProbe(ctx); err != nil && !hasUpdates {
			return d, false, err
		}
	}
	if hasUpdates {
		w.plan.dataAt = time.Now()
	} else if !o.hasProgress(w.watermarkInterval()) {
		return d, false, nil
	}
	o.report(&d)
	return d, true, nil
}

// refill replaces the drained buffer with what has arrived, which may be nothing. It returns false if that must wait for the
// check of a gap, if the check fails, or if the watch has ended and nothing is left.
func (w *watch) refill(ctx context.Context) (ok bool, err error) {
	w.mu.Lock()
	check, hold := w.planGuardLocked()
	w.gaps.hold = hold
	if hold > 0 {
		w.mu.Unlock()
		return false, nil
	}
	w.in.gapped = w.in.gapped && !check
	w.swapLocked()
	lost := w.in.lost
	w.mu.Unlock()

	if check {
		err = w.guard(ctx)
	}
	if err == nil && w.out.drained() {
		err = lost
	}
	return err == nil, err
}

// swapLocked exchanges the two buffers and pulls more messages.
func (w *watch) swapLocked() {
	in, o := &w.in, &w.out
	o.updates, in.updates = in.updates, o.updates[:0]
	if len(o.updates) == 0 && in.last.pending == 0 && cap(in.updates)+cap(o.updates) > maxIdleRoom {
		o.updates, in.updates = nil, nil
	}
	o.at, o.end, o.behind, o.skipped = 0, in.last, in.behind, false
	o.emptyAt, o.lagged, in.lagged = in.drain.at, in.lagged, false
	in.bytes, in.behind, in.drain.at = 0, false, 0
	if in.paused { // pulling had stopped for a slow reader
		in.activity++
		in.cutAt = time.Now()
	}
	w.pullLocked()
}

func (o *outflow) drained() bool { return o.at == len(o.updates) }

// moveTo appends updates to dst within the limits, and at least one if there is any.
func (o *outflow) moveTo(dst []kv.Update, limit, maxBytes int) []kv.Update {
	from := o.at
	dst = slices.Grow(dst, min(len(o.updates)-from, limit))
	for size := 0; !o.drained() && o.at-from < limit; o.at++ {
		u := &o.updates[o.at]
		if size += u.Size(); size > maxBytes && o.at > from {
			break
		}
		dst = append(dst, *u)
		o.returned.advance(u.Version.Seq(), u.UnixNano)
		*u = kv.Update{}
	}
	if o.drained() { // the last deliveries may have been out of scope
		o.returned.received = o.end.received
		o.returned.advance(o.end.rev, o.end.nano)
	}
	return dst
}

// hasProgress reports whether a delivery without updates is due: the frontier has moved, the backlog has ended, the
// consumer was drained, or the last watermark is old.
func (o *outflow) hasProgress(watermarkInterval time.Duration) bool {
	return o.returned.rev > o.reported.rev || o.emptyAt != 0 ||
		o.end.pending == 0 && o.reported.pending > 0 ||
		o.returned.nano-o.reported.nano >= watermarkInterval.Nanoseconds()
}

// report sets every field of d but its updates.
func (o *outflow) report(d *kv.Delivery) {
	o.reported = mark{rev: o.returned.rev, nano: o.returned.nano, pending: o.end.pending + uint64(len(o.updates)-o.at)}
	d.Frontier, d.Pending = o.reported.rev, o.reported.pending
	d.Stood = kv.Watermark{Revision: o.reported.rev, UnixNano: o.reported.nano}
	d.Behind, d.Skipped, d.Drained = o.behind, o.skipped, 0
	d.KeptUp = !o.behind && !o.lagged
	d.SuspectUpTo = o.suspect
	o.suspect = 0
	if o.drained() || o.updates[o.at].Version.Seq() > o.emptyAt {
		d.Drained, o.emptyAt = o.emptyAt, 0
	}
}

// watermarkInterval returns the time between the watermarks of an idle watch. A watch can resume past overwritten
// messages only from a watermark younger than half of the life of the log's messages.
func (w *watch) watermarkInterval() time.Duration {
	if life := w.risk.Floor().Life; life > 0 {
		return min(watermarkEvery, life/8)
	}
	return watermarkEvery
}

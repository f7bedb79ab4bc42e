package settle

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/sys/budget"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// This file holds back the updates of a watch until they show no atomic batch in part, and finds the revision up to which they
// are settled. protocol.Whole, Shows and Revision decide that. Take a batch of two writes, and a later write:
//
//	revision 7   a = 1    first of the batch; removed from the bucket when revision 9 arrived
//	revision 8   b = 1    last of the batch   ◄ a slow watch receives this after 6
//	revision 9   a = 2
//
// If the fold committed revision 8 now, reads would see half of the batch: key b from it, and key a from before it.
//
// So the watch holds 8 until it has proof that what overwrote 7 has arrived too (ask.go). It then passes on 8 and 9 in one
// delivery. A hold that grows too large or lasts too long is passed on without proof. A watch that ends drops what it holds, so
// the next one receives it again.

// A watch that is further behind than this is catching up, and passes on what it holds.
const (
	maxUpdates = 50_000
	maxBytes   = 32 << 20
	// Both must pass, so that waiting for a server that is away never counts as catching up.
	maxHold    = 5 * time.Second
	maxAnswers = 3
	// maxSilence is the most that one pause between deliveries adds to the time that a backlog has taken.
	maxSilence = time.Second
)

// Watch is a kv.Watch whose deliveries end at whole points. They may exceed the limits of Next.
type Watch struct {
	kv.Watch
	log     kv.Watcher
	logger  *slog.Logger
	loadTo  uint64 // the revision at which the first load ends, or 0
	batches bool   // the log may have atomic batches
	memory  budget.Bytes

	// Safe for any goroutine.
	drainer  drainer // nil if the inner watch is none
	wanted   want
	goal     uint64        // see Goal
	wake     chan struct{} // buffered signal that wanted has risen
	received atomic.Uint64

	// holdsGaps is the flag of HoldGaps, or nil. exact is true once it has been seen.
	holdsGaps *atomic.Bool
	exact     bool

	state   protocol.Whole
	settled uint64 // of the updates that were passed on
	drained uint64 // the latest Delivery.Drained
	mirror  mirrorState
	backlog uint64 // the updates that are known to follow the frontier
	// sawBatch means that rows are written in batches, so that any skipped revisions may have held one.
	sawBatch bool
	// gaveUp means that a hold has passed its limits, and that the watch has not caught up since.
	gaveUp bool

	held      kv.Delivery   // the updates after the last whole point, and the latest of the other fields
	bytes     int           // of those updates
	since     time.Time     // when the hold began
	flowing   time.Duration // how long updates have been arriving during the hold
	arrivedAt time.Time     // when the last of them did
	warned    bool

	asks    askState
	pending chan result // of a call of the inner Next that has not been collected, or nil
}

type result struct {
	kv.Delivery
	err error
}

// NewWatch wraps a watch of log that resumes after a cursor. loading means that it begins with a fold's first load, which is not
// held back until its end.
func NewWatch(w kv.Watch, log kv.Watcher, after kv.Cursor, loading bool, logger *slog.Logger) *Watch {
	info := w.Info()
	x := &Watch{Watch: w, log: log, logger: logger, state: protocol.StartWhole(after.Revision(), info.Last), wake: make(chan struct{}, 1)}
	x.drainer, _ = w.(drainer)
	x.asks.nodes, x.mirror.is, x.batches = info.Consumers, info.Mirror, info.Batches
	x.mirror.note(info)
	x.mirror.Skipped = after.Revision()
	x.notePoint()
	if !info.Mirror || isCopy(info) {
		x.goal = info.Last
	}
	x.requestDrained() // from now on the watch also settles while it is idle
	if loading {
		x.loadTo = info.Last
	}
	return x
}

// Goal returns the settled revision at which the watch has caught up with what the log held when it opened. It is 0 for a
// mirror that lags, so that a node can start while the mirror is cut off from its origin.
func (w *Watch) Goal() uint64 { return w.goal }

// Fit lowers the limits of a hold, which becomes one commit, to a memory budget. Call it before Next.
func (w *Watch) Fit(memory budget.Bytes) { w.memory = memory }

// HoldGaps makes each delivery end at a settled revision once the flag is set, within the limits of a hold. Call it
// before Next.
func (w *Watch) HoldGaps(flag *atomic.Bool) { w.holdsGaps = flag }

// PassBacklog makes the watch pass on its first backlog in parts. Call it before Next.
func (w *Watch) PassBacklog() { w.gaveUp = w.state.Gap }

// Settled returns the settled revision of a fold that has committed all that Next has returned. It belongs to the caller of Next.
func (w *Watch) Settled() uint64 {
	if w.mirror.is {
		return w.mirror.settled
	}
	return w.settled
}

// Received returns the revision of the last update that has arrived, even if it is held, or 0. Any goroutine may call it.
func (w *Watch) Received() uint64 { return w.received.Load() }

// Next implements kv.Watch. It also returns, without updates, when only Settled has risen. All calls must have the same context.
func (w *Watch) Next(ctx context.Context, into kv.Delivery, limit, limitBytes int) (kv.Delivery, error) {
	if !w.exact && w.holdsGaps != nil && w.holdsGaps.Load() {
		if w.shows() {
			w.beginHold()
		}
		w.exact = true
	}
	for {
		var n int
		var frontier uint64
		w.askDrained()
		if w.shows() && w.pending == nil && !w.mayAskLog() { // updates go straight to the caller
			from := len(into.Updates)
			d, err := w.Watch.Next(ctx, into, limit, limitBytes)
			if err != nil {
				return into, err
			}
			n, frontier = w.observe(d, from)
			if w.shows() {
				return d, nil
			}
			fresh := d.Updates[from:]
			into.Updates, d.Updates = d.Updates[:from], fresh
			w.beginHold()
			w.hold(d)
			clear(fresh)
		} else {
			showed := w.shows()
			d, err := w.await(ctx, limit, limitBytes)
			if err != nil {
				return into, err
			}
			if showed {
				w.beginHold()
			}
			had := len(w.held.Updates)
			n, frontier = w.observe(d, 0)
			n += had
			w.hold(d)
		}
		if frontier == 0 && !w.shows() {
			n, frontier = w.catchUp()
		}
		if w.shows() {
			return w.releaseAll(into), nil
		}
		if frontier != 0 {
			return w.release(into, n, frontier), nil
		}
	}
}

// shows reports whether the updates so far may be passed on.
//
// A batch whose rows were all overwritten leaves only a gap. The watch must be behind for that, which the count of pending
// updates shows. That count can lag, so the watch does not rely on it once it has seen a batch.
func (w *Watch) shows() bool {
	mayHide := w.exact || w.batches && (w.backlog > 0 || w.sawBatch)
	return Shows(w.state, mayHide && !w.gaveUp && w.state.Frontier > w.loadTo)
}

// observe advances the state by d, whose new updates begin at from. It returns the last whole point among those: how many
// precede it, and its revision or 0.
func (w *Watch) observe(d kv.Delivery, from int) (n int, frontier uint64) {
	updates := d.Updates[from:]
	if len(updates) > 0 {
		w.received.Store(updates[len(updates)-1].Version.Seq())
	}
	if d.Drained != 0 && w.mirror.acceptsDrained(w.state) {
		w.drained = max(w.drained, d.Drained)
	}
	for i := range updates {
		u := &updates[i]
		w.backlog = d.Pending + uint64(len(updates)-i-1)
		if u.Version.Seq() > w.drained && w.drain(w.drained) {
			n, frontier = i, w.state.Frontier
		}
		w.skipTo(max(u.Version.Seq(), 1) - 1)
		w.state = w.state.Received(u.Version.Seq(), u.BatchSeq != 0, u.BatchEnd)
		w.sawBatch = w.sawBatch || u.BatchSeq != 0 && !kv.Reserved(u.Key)
		if w.state.Open && u.BatchLen > u.BatchSeq {
			w.state = w.state.Expects(uint64(u.BatchLen - u.BatchSeq))
		}
		if w.notePoint() {
			n, frontier = i+1, w.state.Frontier
		}
	}
	if w.drain(d.Frontier) {
		n, frontier = len(updates), w.state.Frontier
	}
	w.skipTo(d.Frontier)
	w.backlog = d.Pending
	w.notePoint()
	return n, frontier
}

// skipTo moves the frontier over revisions that were not delivered.
func (w *Watch) skipTo(rev uint64) {
	if rev > w.state.Frontier {
		w.state, w.mirror.Skipped = w.state.Reached(rev), rev
	}
}

// drain applies the last Delivery.Drained, if no update has followed it. The watch has delivered everything up to reached.
// It reports whether that gives a new whole point.
func (w *Watch) drain(reached uint64) bool {
	if w.drained == 0 || w.drained < w.state.Frontier {
		return false
	}
	before := w.state
	w.skipTo(min(reached, w.drained))
	w.state = w.state.Drained(w.drained)
	return w.notePoint() && w.state != before
}

// notePoint reports whether the state is a whole point. Next passes on every such point, so its settled revision counts.
func (w *Watch) notePoint() bool {
	if !w.shows() {
		return false
	}
	w.settled = Revision(w.settled, w.state)
	w.mirror.reach(w.settled)
	w.gaveUp = w.gaveUp && w.state.Gap
	return true
}

func (w *Watch) beginHold() {
	now := time.Now()
	w.since, w.arrivedAt, w.flowing = now, now, 0
}

func (w *Watch) hold(d kv.Delivery) {
	if len(d.Updates) > 0 {
		now := time.Now()
		w.flowing, w.arrivedAt = w.flowing+min(now.Sub(w.arrivedAt), maxSilence), now
	}
	w.bytes += size(d.Updates)
	d.KeptUp = (d.KeptUp || len(d.Updates) == 0) && (w.held.KeptUp || len(w.held.Updates) == 0)
	d.Updates = append(w.held.Updates, d.Updates...)
	d.Frontier, d.Behind, d.Skipped = max(d.Frontier, w.held.Frontier), d.Behind || w.held.Behind, d.Skipped || w.held.Skipped
	d.SuspectUpTo = max(d.SuspectUpTo, w.held.SuspectUpTo)
	w.held = d
}

func size(updates []kv.Update) (n int) {
	for i := range updates {
		n += updates[i].Size()
	}
	return n
}

func (w *Watch) overdue() bool { return w.asks.answers >= maxAnswers && time.Since(w.since) >= maxHold }

// catchUp returns how many updates to pass on although they are not known to be whole, and their frontier or 0. It keeps the
// newest batch unless the hold is overdue and no more of that batch is to come. If a limit leaves nothing to keep, it gives up
// on the batches so far, so that the plain writes after them are not held too.
func (w *Watch) catchUp() (n int, frontier uint64) {
	held := w.held.Updates
	var last kv.Update // zero if only the frontier is held
	if len(held) > 0 {
		last = held[len(held)-1]
	}
	first := last.Version.Seq() + 1 - min(uint64(last.BatchSeq), last.Version.Seq())
	for n = len(held); n > 0 && held[n-1].Version.Seq() >= first; {
		n--
	}
	overdue := w.overdue()
	most := w.memory.BulkUpdates(maxUpdates)
	full := n >= most || w.bytes-size(held[n:]) >= w.memory.Hold(maxBytes)
	if w.state.Visible() { // no batch has arrived, and one may only be hidden
		if overdue || full || w.flowing >= maxHold || w.backlog >= uint64(most) {
			w.gaveUp = true
		}
		return 0, 0
	}
	if overdue && !w.warned {
		w.warned = true
		w.logger.Warn("fold: the watch has not caught up with the bucket for 5 s, so an atomic batch may show in part", "held", len(held))
	}
	arriving := w.state.Open && last.Version.Seq() == w.state.Frontier && w.state.Frontier > w.loadTo
	loading := w.state.Frontier < w.loadTo
	switch {
	case overdue && !arriving, full && n == len(held) && !loading:
		w.state, w.gaveUp = w.state.GaveUp(), true
	case n > 0 && (overdue || full || loading):
		return n, held[n-1].Version.Seq()
	}
	return 0, 0
}

// releaseAll appends what is held to into, and ends the hold.
func (w *Watch) releaseAll(into kv.Delivery) kv.Delivery {
	d := w.held
	d.Updates = append(into.Updates, d.Updates...)
	w.held, w.bytes, w.asks.answers = kv.Delivery{}, 0, 0
	return d
}

// release appends the first n updates to into. They end at frontier.
func (w *Watch) release(into kv.Delivery, n int, frontier uint64) kv.Delivery {
	d, part := w.held, w.held.Updates[:n]
	d.Updates, d.Frontier, d.Stood = append(into.Updates, part...), frontier, kv.Watermark{}
	if n > 0 && part[n-1].Version.Seq() == frontier {
		d.Stood = kv.Watermark{Revision: frontier, UnixNano: part[n-1].UnixNano}
	}
	if d.Pending > 0 { // otherwise a caller that gathers would wait for the rest
		d.Pending += uint64(len(w.held.Updates) - n)
	}
	w.bytes -= size(part)
	w.held.Updates, w.asks.answers = slices.Delete(w.held.Updates, 0, n), 0
	w.beginHold()
	return d
}

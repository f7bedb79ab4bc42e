// Package whole holds back the updates of a watch until they show no atomic batch in part. protocol.Whole decides when that
// is. A watch that ends drops what it holds, so the next one receives it again.
package whole

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/nats/pace"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// A watch that is further behind than this is catching up, and passes on what it holds.
const (
	maxUpdates = 50_000
	maxBytes   = 32 << 20
	// Both must pass, so that waiting for a server that is away never counts as catching up.
	maxHold    = 5 * time.Second
	maxAnswers = 3
)

// The least time before the log is asked.
const (
	// restWait lets the rest of a batch arrive, which it usually does.
	restWait = 10 * time.Millisecond
	askEvery = time.Millisecond
)

// Watch is a kv.Watch whose deliveries end at whole points. They may exceed the limits of Next.
type Watch struct {
	kv.Watch
	log    kv.Watcher
	logger *slog.Logger
	loadTo uint64 // the revision at which the first load ends, or 0

	state   protocol.Whole
	held    kv.Delivery // the updates after the last whole point, and the latest of the other fields
	bytes   int         // of those updates
	since   time.Time   // when the hold began
	answers int         // of the log during the hold
	askedAt time.Time
	nodes   int
	warned  bool
	pending chan result // of a call of the inner Next that has not been collected, or nil
}

type result struct {
	kv.Delivery
	err error
}

// New wraps a watch of log that resumes after a cursor. loading means that it begins with a fold's first load, which is not
// held back until its end.
func New(w kv.Watch, log kv.Watcher, after kv.Cursor, loading bool, logger *slog.Logger) *Watch {
	info := w.Info()
	x := &Watch{Watch: w, log: log, logger: logger, state: protocol.StartWhole(after.Revision(), info.Last), nodes: info.Consumers}
	if loading {
		x.loadTo = info.Last
	}
	return x
}

// Next implements kv.Watch. All calls must have the same context.
func (w *Watch) Next(ctx context.Context, into kv.Delivery, limit, limitBytes int) (kv.Delivery, error) {
	for {
		var n int
		var frontier uint64
		if w.state.Visible() && w.pending == nil { // nothing is held, so updates go straight to the caller
			from := len(into.Updates)
			d, err := w.Watch.Next(ctx, into, limit, limitBytes)
			if err != nil {
				return into, err
			}
			if n, frontier = w.observe(d, from); w.state.Visible() {
				return d, nil
			}
			fresh := d.Updates[from:]
			into.Updates, d.Updates, w.since = d.Updates[:from], fresh, time.Now()
			w.hold(d)
			clear(fresh)
		} else {
			d, err := w.await(ctx, limit, limitBytes)
			if err != nil {
				return into, err
			}
			had := len(w.held.Updates)
			if w.state.Visible() {
				w.since = time.Now()
			}
			n, frontier = w.observe(d, 0)
			n += had
			w.hold(d)
		}
		if frontier == 0 && !w.state.Visible() {
			n, frontier = w.catchUp()
		}
		if w.state.Visible() {
			return w.releaseAll(into), nil
		}
		if frontier != 0 {
			return w.release(into, n, frontier), nil
		}
	}
}

// observe advances the state by d, whose new updates begin at from. It returns the last whole point among those: how many
// precede it, and its revision or 0.
func (w *Watch) observe(d kv.Delivery, from int) (n int, frontier uint64) {
	updates := d.Updates[from:]
	for i := 0; ; i++ {
		if d.Drained != 0 && !w.state.Visible() && (i == len(updates) || updates[i].Version.Seq() > d.Drained) {
			if w.state = w.state.Drained(d.Drained); w.state.Visible() {
				n, frontier = i, w.state.Frontier
			}
		}
		if i == len(updates) {
			break
		}
		u := &updates[i]
		if w.state = w.state.Received(u.Version.Seq(), u.BatchSeq != 0, u.BatchEnd); w.state.Visible() {
			n, frontier = i+1, w.state.Frontier
		} else if u.BatchLen > u.BatchSeq {
			w.state = w.state.Expects(uint64(u.BatchLen - u.BatchSeq))
		}
	}
	w.state = w.state.Reached(d.Frontier)
	return n, frontier
}

func (w *Watch) hold(d kv.Delivery) {
	w.bytes += size(d.Updates)
	d.Updates = append(w.held.Updates, d.Updates...)
	d.Frontier, d.Behind, d.Skipped = max(d.Frontier, w.held.Frontier), d.Behind || w.held.Behind, d.Skipped || w.held.Skipped
	w.held = d
}

func size(updates []kv.Update) (n int) {
	for i := range updates {
		n += updates[i].Size()
	}
	return n
}

// await returns the next delivery. If it is time to ask the log first, it does so and returns an empty one.
func (w *Watch) await(ctx context.Context, limit, limitBytes int) (kv.Delivery, error) {
	if w.pending == nil {
		pending := make(chan result, 1)
		w.pending = pending
		go func() {
			d, err := w.Watch.Next(ctx, kv.Delivery{}, limit, limitBytes)
			pending <- result{d, err}
		}()
	}
	var due <-chan time.Time
	if w.state.ShouldAsk() {
		wait := pace.Interval(min(askEvery+time.Since(w.since)/8, time.Second), pace.Guard, w.nodes) - time.Since(w.askedAt)
		if w.state.Open {
			wait = max(wait, restWait-time.Since(w.since))
		}
		timer := time.NewTimer(wait)
		defer timer.Stop()
		due = timer.C
	}
	select {
	case r := <-w.pending:
		w.pending = nil
		return r.Delivery, r.err
	case <-due:
		return kv.Delivery{Pending: w.held.Pending, Stood: w.held.Stood}, w.ask(ctx)
	}
}

// ask reads the log's head, and whether anything follows the frontier.
func (w *Watch) ask(ctx context.Context) error {
	info, err := w.log.Info(ctx)
	if err != nil {
		return err
	}
	if !info.Created.Equal(w.Info().Created) {
		return fmt.Errorf("bucket %q was re-created: %w", info.Bucket, kv.ErrWatchLost)
	}
	w.askedAt, w.nodes = time.Now(), info.Consumers
	if w.answers++; info.Mirror && !w.state.Copied(info.Last, info.Lag) {
		if info.Last < w.state.End && info.Last > w.loadTo { // a first load does not wait for the origin
			w.awaitOrigin(info)
		}
		return nil
	}
	follows := info.Last > w.state.Frontier
	if ahead, ok := w.Watch.(kv.Lookahead); ok && (follows || w.state.Open) {
		if follows, err = ahead.HasAfter(ctx, w.state.Frontier); err != nil {
			return err
		}
	}
	w.state = w.state.Answered(info.Last, follows)
	return nil
}

// awaitOrigin handles a mirror that lacks the end of a batch. The hold lasts for as long as the mirror lags or is cut off.
// Otherwise its origin lacks the end too, because of a filter or because it was removed.
func (w *Watch) awaitOrigin(mirror kv.LogInfo) {
	if mirror.Lag > 0 || !mirror.Connected {
		w.answers = 0
	} else if w.overdue() {
		w.state = w.state.Expects(0)
	}
}

func (w *Watch) overdue() bool { return w.answers >= maxAnswers && time.Since(w.since) >= maxHold }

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
	full := n >= maxUpdates || w.bytes-size(held[n:]) >= maxBytes
	if overdue && !w.warned {
		w.warned = true
		w.logger.Warn("fold: the watch has not caught up with the bucket for 5 s, so an atomic batch may show in part", "held", len(held))
	}
	arriving := w.state.Open && last.Version.Seq() == w.state.Frontier && w.state.Frontier > w.loadTo
	loading := w.state.Frontier < w.loadTo
	switch {
	case overdue && !arriving, full && n == len(held) && !loading:
		w.state = w.state.GaveUp()
	case n > 0 && (overdue || full || loading):
		return n, held[n-1].Version.Seq()
	}
	return 0, 0
}

// releaseAll appends what is held to into, and ends the hold.
func (w *Watch) releaseAll(into kv.Delivery) kv.Delivery {
	d := w.held
	d.Updates = append(into.Updates, d.Updates...)
	w.held, w.bytes, w.answers = kv.Delivery{}, 0, 0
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
	w.held.Updates, w.since, w.answers = slices.Delete(w.held.Updates, 0, n), time.Now(), 0
	return d
}

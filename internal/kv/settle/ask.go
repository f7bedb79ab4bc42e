package settle

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// A watch that has skipped revisions needs proof that their newer values have arrived. This file gets that proof. Take a bucket
// that goes quiet after two writes:
//
//	revision 7   a = 1    removed from the bucket when revision 8 arrived
//	revision 8   a = 2    ◄ the watch receives this after 6
//
// The watch has everything, but can't know that. It never saw the key of revision 7, so the write that replaced it might still
// be on its way. Without proof the settled revision would stay at 6, and a wait for 8 would time out.
//
// So the watch asks its consumer to report when it has nothing left, which takes one round trip and no API request. If that
// does not help, it asks the log for its head, at a pace that bounds the load of a fleet. Either answer shows that nothing
// follows 8, which settles it. Apart from one request to the consumer at the start, it asks only while updates are held or
// somebody waits.

// The least time before the log is asked.
const (
	// restWait lets the rest of a batch arrive, which it usually does.
	restWait = 10 * time.Millisecond
	// drainWait lets the consumer answer.
	drainWait = 250 * time.Millisecond
	askEvery  = time.Millisecond
)

// drainer is a watch that sets Delivery.Drained on request.
type drainer interface {
	// AskDrained asks for the next Delivery.Drained. If that has reached goal, the watch also moves its frontier there. It does
	// not wait, and any goroutine may call it.
	AskDrained(goal uint64)
}

// askState paces the questions to the log.
type askState struct {
	neededAt time.Time // since when proof is needed, or zero
	askedAt  time.Time
	answers  int // during the hold
	nodes    int
}

// mirrorState is what is known of a mirror's origin.
type mirrorState struct {
	is bool
	Mirror
	settled uint64
	// current means that the mirror has had no lag since the hold began, and has the end of the held batch.
	current bool

	// lag and cutOff are from the last reading. Any goroutine may load them.
	lag    atomic.Uint64
	cutOff atomic.Bool
}

// Origin returns how many revisions a mirror lacked when it was last read, and whether it was cut off from its origin.
// Any goroutine may call it.
func (w *Watch) Origin() (lag uint64, cutOff bool) {
	return w.mirror.lag.Load(), w.mirror.cutOff.Load()
}

// isCopy reports whether a mirror has all that its origin has. One that is cut off reports its last known lag.
func isCopy(mirror kv.LogInfo) bool { return mirror.Lag == 0 && mirror.Connected }

// note records a reading of the mirror. It keeps a head that the watch has yet to reach, so that heads can't outrun the watch.
func (m *mirrorState) note(info kv.LogInfo) {
	m.lag.Store(info.Lag)
	m.cutOff.Store(info.Mirror && !info.Connected)
	if isCopy(info) && m.Own >= m.Copied {
		m.Copied = max(m.Copied, info.Last)
	}
}

// reach records the watch's own settled revision.
func (m *mirrorState) reach(own uint64) {
	m.Own = own
	m.settled = OfMirror(m.settled, m.Mirror)
}

// acceptsDrained reports whether the end of the log counts as that of its origin, as far as a held batch is concerned.
func (m *mirrorState) acceptsDrained(w protocol.Whole) bool { return !m.is || w.Visible() || m.current }

// WantLasts is how long a call of Settle counts. A caller that waits for longer calls it again.
const WantLasts = 2 * time.Second

// want is the highest revision that callers are waiting for. It is safe for concurrent use.
type want struct {
	mu    sync.Mutex
	rev   uint64
	until time.Time

	required atomic.Uint64 // see Watch.Require
}

// raise reports whether rev is above what was wanted.
func (w *want) raise(rev uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if now.After(w.until) {
		w.rev = 0
	}
	raised := rev > w.rev
	w.rev, w.until = max(w.rev, rev), now.Add(WantLasts)
	return raised
}

// above reports whether a revision above settled is wanted.
func (w *want) above(settled uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.rev > settled && !time.Now().After(w.until)
}

// Settle makes the watch find out soon whether a revision that it has passed is settled. Any goroutine may call it.
func (w *Watch) Settle(rev uint64) {
	if w.wanted.raise(rev) {
		w.askSoon()
	}
}

// Require is like Settle, but counts until the revision is settled. rev must not be below that of an earlier call.
func (w *Watch) Require(rev uint64) {
	if w.wanted.required.Swap(rev) != rev {
		w.askSoon()
	}
}

func (w *Watch) askSoon() {
	w.requestDrained()
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// Seek makes a scoped watch pass a revision soon, if the log has it and it is out of scope. Any goroutine may call it.
func (w *Watch) Seek(rev uint64) {
	if w.drainer != nil {
		w.drainer.AskDrained(rev)
	}
}

// requestDrained asks the consumer to report when it has nothing left.
func (w *Watch) requestDrained() { w.Seek(0) }

// needsProof reports whether updates are held, or the watch has passed its goal or a wanted revision without settling there.
func (w *Watch) needsProof() bool {
	settled := w.Settled()
	unproven := func(goal uint64) bool { return settled < goal && goal <= w.state.Frontier }
	if !w.shows() || unproven(w.goal) || unproven(w.wanted.required.Load()) {
		return true
	}
	return settled < w.state.Frontier && w.wanted.above(settled)
}

// askDrained asks the consumer if proof is needed. It does not for the rest of a batch, which is usually on its way.
func (w *Watch) askDrained() {
	if !w.needsProof() {
		w.asks.neededAt, w.mirror.current = time.Time{}, false
		return
	}
	if w.asks.neededAt.IsZero() {
		w.asks.neededAt = time.Now()
	}
	if w.state.Gap && !w.state.Open && w.mirror.acceptsDrained(w.state) {
		w.requestDrained()
	}
}

// mayAskLog reports whether a question to the log may become due before the next delivery, although nothing is held.
func (w *Watch) mayAskLog() bool {
	if w.backlog > 0 || w.Settled() >= w.state.Frontier {
		return false
	}
	return w.drainer == nil || w.mirror.is || w.needsProof()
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
	if ShouldAsk(w.state, !w.asks.neededAt.IsZero()) {
		timer := time.NewTimer(w.untilAsk())
		defer timer.Stop()
		due = timer.C
	}
	var err error
	select {
	case r := <-w.pending:
		w.pending = nil
		return r.Delivery, r.err
	case <-w.wake:
	case <-due:
		err = w.ask(ctx)
	}
	return kv.Delivery{Pending: w.backlog, Stood: w.held.Stood}, err
}

// untilAsk returns the time until the log may be asked.
func (w *Watch) untilAsk() time.Duration {
	waited := time.Since(w.asks.neededAt)
	var least time.Duration
	switch {
	case w.state.Open:
		least = restWait
	case w.drainer != nil && !w.mirror.is:
		least = drainWait
	}
	paced := pace.Interval(min(askEvery+waited/8, time.Second), pace.Guard, w.asks.nodes) - time.Since(w.asks.askedAt)
	return max(paced, least-waited)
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
	w.asks.askedAt, w.asks.nodes = time.Now(), info.Consumers
	w.asks.answers++
	w.mirror.note(info)
	w.mirror.current = w.state.Copied(info.Last, info.Lag)
	if info.Mirror && !w.mirror.current && !w.state.Visible() {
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
		w.asks.answers = 0
	} else if w.overdue() {
		w.state = w.state.Expects(0)
	}
}

package natskv

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/pullbudget"
	"github.com/typedfold/fold/runtime/kv"
)

// watch implements kv.Watch with one consumer, which it never re-creates: after any failure the reader opens a new
// watch at its cursor. The subscription's goroutine appends deliveries to in, and Next returns them from out.
type watch struct {
	b             *Bucket
	req           kv.OpenRequest
	info          kv.LogInfo
	createdNano   int64
	exact         bool // the server's filter matches exactly the scope
	relist        bool
	listing       bool // a re-list without live updates
	consumer      string
	inbox         string
	nextSubject   string
	puller        *pullbudget.Puller
	probeEvery    time.Duration
	positionMoved chan struct{} // buffered signal
	sub           *nats.Subscription
	status        chan nats.Status
	wake          chan struct{} // buffered signal that wakes Next
	probes        context.Context
	stopProbes    context.CancelFunc
	probing       sync.WaitGroup
	ageLimit      atomic.Int64 // the lowest kv.Retention.AgeLimit seen
	shortestLife  atomic.Int64 // the lowest result of shortestLife seen
	evicts        atomic.Bool  // the log could evict current values at any check so far
	nodes         atomic.Int64 // the log's consumers, as last read
	offered       atomic.Pointer[mark]

	mu sync.Mutex
	inflow
	probeResult *probeResult
	probeOn     bool
	lost        error

	outflow
}

// inflow is the receiving side of a watch. It is guarded by watch.mu.
type inflow struct {
	parser   ackParser
	in       []kv.Update
	inBytes  int
	received uint64 // consecutive deliveries
	lastRev  uint64 // last known revision delivered; initially the cursor
	lastNano int64  // its time
	pending  uint64 // matching messages that the server had left after it
	gapped   bool   // a revision was skipped since the last gap check
	activity uint64 // incremented on each message and when pulling restarts
	paused   bool   // nothing more is requested until the reader makes room
	snapshot snapshot
	position position // from the last heartbeat
	// cutAt is when pulling restarted after an interruption. The next delivery, or a later probe, clears it.
	cutAt        time.Time
	behind       bool // in follows an interruption
	messageReady bool // a position request found a message ready for delivery
}

// outflow belongs to the reader's goroutine.
type outflow struct {
	out             []kv.Update
	at              int // out[at:] is not returned yet
	outEnd          mark
	outBehind       bool   // out, or the frontier after it, follows an interruption
	outSkipped      bool   // out, or the frontier after it, may follow an eviction
	returned        mark   // Next has returned every update up to here
	goal            uint64 // the frontier that the reader is waiting for
	goalNano        int64  // the server time at which that was the log's head
	reportedRev     uint64 // the last Frontier returned
	reportedPending uint64
	reportedNano    int64     // the time of the last watermark returned
	checkAt         time.Time // when the log's first revision was last checked
	clock           serverClock
	offeredAt       time.Time
	removedAt       time.Time // when leftovers were last removed
	lastActivity    uint64    // activity at the last liveness check
	lastActivityAt  time.Time
	dataAt          time.Time
	probedAt        time.Time
	probed          uint64        // deliveries received when the last probe began
	hold            time.Duration // time until the next gap check is allowed
	timer           *time.Timer
	err             error // sticky error of Next
}

// mark is a position in the sequence of deliveries.
type mark struct {
	received, rev, pending uint64
	nano                   int64 // a server time before the next revision was written, or 0 if unknown
}

// advance moves the mark to a later revision, or to a later time at the same revision.
func (m *mark) advance(rev uint64, nano int64) {
	if rev > m.rev || rev == m.rev && nano > m.nano {
		m.rev, m.nano = rev, nano
	}
}

// maxIdleRoom is how much room a watch keeps in its buffers while it has nothing to receive.
const maxIdleRoom = 128

var errClosed = errors.New("closed")

// Info implements kv.Watch.
func (w *watch) Info() kv.LogInfo { return w.info }

// Next implements kv.Watch.
func (w *watch) Next(ctx context.Context, into kv.Delivery, limit, maxBytes int) (kv.Delivery, error) {
	if w.err != nil {
		return into, w.err
	}
	limit = max(limit, 1)
	for {
		w.takeOffer()
		d, ok, err := w.take(ctx, into, limit, maxBytes)
		if err == nil && !ok {
			err = w.await(ctx)
		}
		if err != nil {
			w.err = err
			return into, err
		}
		if ok {
			return d, nil
		}
	}
}

// take returns the buffered updates, or false if there is neither an update nor progress to report.
func (w *watch) take(ctx context.Context, d kv.Delivery, limit, maxBytes int) (_ kv.Delivery, ok bool, err error) {
	if w.at == len(w.out) {
		gapped, held, lost := w.swap()
		if held {
			return d, false, nil
		}
		if err := w.guard(ctx, gapped); err != nil {
			return d, false, err
		}
		if len(w.out) == 0 && lost != nil {
			return d, false, lost
		}
	}
	from := w.at
	d.Updates = slices.Grow(d.Updates, min(len(w.out)-from, limit))
	for size := 0; w.at < len(w.out) && w.at-from < limit; w.at++ {
		u := &w.out[w.at]
		if size += u.Size(); size > maxBytes && w.at > from {
			break
		}
		d.Updates = append(d.Updates, *u)
		w.returned.advance(u.Version.Seq(), u.UnixNano)
		*u = kv.Update{}
	}
	if w.at == len(w.out) {
		w.returned.received = w.outEnd.received
		w.returned.advance(w.outEnd.rev, w.outEnd.nano)
		if err := w.applyProbe(ctx); err != nil && w.at == from {
			return d, false, err
		}
	}
	d.Pending = w.outEnd.pending + uint64(len(w.out)-w.at)
	watermarkDue := w.returned.nano-w.reportedNano >= w.watermarkInterval()
	if w.at == from && w.returned.rev <= w.reportedRev && !watermarkDue && (d.Pending > 0 || w.reportedPending == 0) {
		return d, false, nil
	}
	if w.at > from {
		w.dataAt = time.Now()
	}
	w.reportedRev, w.reportedPending, w.reportedNano = w.returned.rev, d.Pending, w.returned.nano
	d.Stood = kv.Watermark{Revision: w.returned.rev, UnixNano: w.returned.nano}
	d.Behind, d.Skipped = w.outBehind, w.outSkipped
	d.Frontier = w.reportedRev
	return d, true, nil
}

// watermarkInterval returns the nanoseconds between the watermarks of an idle watch. A watch can resume past overwritten
// messages only from a watermark younger than half of the age limit.
func (w *watch) watermarkInterval() int64 {
	if limit := w.ageLimit.Load(); limit > 0 {
		return min(watermarkEvery.Nanoseconds(), limit/8)
	}
	return watermarkEvery.Nanoseconds()
}

// swap moves in to out and pulls more messages, unless they must wait for the check of a gap.
func (w *watch) swap() (gapped, held bool, lost error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	var look bool
	if look, w.hold = w.planGuardLocked(); w.hold > 0 {
		return false, true, nil
	}
	w.out, w.in = w.in, w.out[:0]
	if len(w.out) == 0 && w.pending == 0 && cap(w.in)+cap(w.out) > maxIdleRoom {
		w.out, w.in = nil, nil
	}
	w.outBehind, w.behind, w.outSkipped = w.behind, false, false
	if w.paused {
		w.activity++
		w.cutAt = time.Now() // pulling had stopped for a slow reader
	}
	w.at, w.inBytes = 0, 0
	w.outEnd = mark{received: w.received, rev: w.lastRev, pending: w.pending, nano: w.lastNano}
	w.gapped = w.gapped && !look
	w.pullLocked()
	return look, false, w.lost
}

// await waits for a signal, a timer tick or a connection event, and handles it.
func (w *watch) await(ctx context.Context) error {
	w.startProbe()
	w.startRemoval()
	wait := min(w.b.cfg.Watch.Heartbeat/2, w.probeEvery, time.Second)
	if w.reportedRev < w.goal || w.reportedPending > 0 {
		wait = min(wait, hydrateProbeEvery)
	}
	if w.hold > 0 {
		wait = min(wait, w.hold)
	}
	if w.timer == nil {
		w.timer = time.NewTimer(wait)
	} else {
		w.timer.Reset(wait)
	}
	defer w.timer.Stop()
	select {
	case <-w.wake:
	case <-w.timer.C:
		w.checkAlive()
	case s, open := <-w.status:
		if open {
			w.onConnection(s)
		}
	case <-ctx.Done():
		return fmt.Errorf("bucket %q: watch: %w", w.b.name, ctx.Err())
	}
	return nil
}

// checkAlive ends a watch whose heartbeats have stopped.
func (w *watch) checkAlive() {
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.activity != w.lastActivity || w.paused || w.puller.Waiting() {
		w.lastActivity, w.lastActivityAt = w.activity, now
	}
	if quiet := now.Sub(w.lastActivityAt); quiet > 5*w.b.cfg.Watch.Heartbeat/2 {
		w.loseLocked(fmt.Sprintf("no message or heartbeat for %v", quiet.Round(time.Millisecond)), nil)
	}
}

// onConnection handles a status change. A reconnect drops the open pull requests, so it pulls again and schedules a
// probe to detect lost deliveries.
func (w *watch) onConnection(s nats.Status) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch s {
	case nats.CLOSED:
		w.loseLocked("connection closed", nats.ErrConnectionClosed)
	case nats.CONNECTED:
		w.activity++
		w.endSnapshotLocked()
		w.puller.Reset()
		w.cutAt = time.Now()
		w.pullLocked()
		w.probedAt = time.Time{}
		w.probed = unprobed
	}
}

// loseLocked ends the watch. Buffered updates are still returned.
func (w *watch) loseLocked(why string, cause error) {
	if w.lost == nil {
		w.lost = &lostError{bucket: w.b.name, why: why, err: cause}
		w.puller.Close()
		w.signal()
	}
}

func (w *watch) lose(why string, cause error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.loseLocked(why, cause)
}

func (w *watch) signal() { notify(w.wake) }

func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Close ends the watch and deletes its consumer within ctx. A blocked Next returns. If the consumer can't be reached,
// the bucket's next watch deletes it.
func (w *watch) Close(ctx context.Context) error {
	w.lose("closed by its reader", errClosed)
	w.b.watches.Delete(w)
	w.b.api.leftovers.add(w.consumer)
	w.stopProbes()
	w.probing.Wait()
	w.b.api.nc.RemoveStatusListener(w.status)
	if err := w.sub.Unsubscribe(); err != nil && !errors.Is(err, nats.ErrConnectionClosed) && !errors.Is(err, nats.ErrBadSubscription) {
		return fmt.Errorf("bucket %q: close watch: %w", w.b.name, err)
	}
	if !w.b.api.nc.IsConnected() {
		return nil
	}
	if err := w.b.api.deleteConsumer(ctx, w.b.stream, w.consumer); err != nil {
		return fmt.Errorf("bucket %q: close watch: %w", w.b.name, err)
	}
	return nil
}

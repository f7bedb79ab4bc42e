package natskv

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

const (
	// hydrateProbeEvery is the probe interval until the reader has the log's initial contents.
	hydrateProbeEvery = 100 * time.Millisecond
	// consumerWait is how long a consumer that is behind the log may deliver nothing before it is replaced. It doubles each
	// time, since a consumer may also be busy skipping other keys.
	consumerWait = 2 * time.Second
	// positionReply is the last token of the reply subject of a position request.
	positionReply = ".position"
	// The heartbeat interval of position requests starts at positionFirst and doubles up to positionLast.
	positionFirst, positionLast = 2 * time.Millisecond, 64 * time.Millisecond
	// guardPace is the minimum interval between checks of the log's first revision. Updates after a gap wait for one.
	guardPace = 20 * time.Millisecond
	// settingsPace is the interval at which a busy watch checks that a non-evicting log is still configured that way.
	settingsPace = time.Second
	// watermarkEvery is the longest interval between the watermarks of an idle watch.
	watermarkEvery = time.Minute
	// unprobed is a delivery count that matches no probe.
	unprobed = math.MaxUint64
)

// position records that the consumer had sent delivered messages when it had read the log up to scanned.
type position struct{ scanned, delivered uint64 }

// probeResult holds the log's head, the consumer's position and the log's bounds, read in that order.
type probeResult struct {
	head     uint64
	headNano int64 // server time when head was read, or 0 if unknown
	position
	idle   bool                  // the consumer had nothing more to deliver
	bounds *jetstream.StreamInfo // nil when the head needs no guard
	at     time.Time
}

// startProbe starts reading the positions of the log and the consumer, if the buffer is empty and deliveries alone
// don't establish the frontier. It does so at once if a hydrating watch has nothing pending, and otherwise
// periodically.
func (w *watch) startProbe() {
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.probeOn || w.lost != nil || len(w.in) > 0 {
		return
	}
	hydrating, reconnected := w.reportedRev < w.goal, w.probedAt.IsZero()
	since := now.Sub(w.probedAt)
	switch {
	case reconnected:
		hydrating = false
	case hydrating && w.pending == 0 && w.probed != w.received:
	case (hydrating || w.pending > 0) && since >= hydrateProbeEvery && now.Sub(w.dataAt) >= hydrateProbeEvery:
	case since >= w.probeEvery && now.Sub(w.dataAt) >= w.probeEvery:
		hydrating = false
	default:
		return
	}
	w.probeOn, w.probedAt, w.probed = true, now, w.received
	c := probeResult{}
	if hydrating {
		c.head, c.headNano = w.goal, nanos(w.info.ServerTime)
	}
	w.probing.Go(func() { w.probe(c, reconnected) })
}

// probe completes c and passes it to the reader. It reads the log's head unless c has one.
func (w *watch) probe(c probeResult, reconnected bool) {
	err := w.ask(w.probes, &c, reconnected)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.probeOn = false
	switch code := apiCode(err); {
	case err == nil:
		w.probeResult = &c
	case code == codeStreamNotFound:
		w.loseLocked("the bucket is gone", kv.ErrBucketNotFound)
	case code == codeConsumerNotFound:
		w.loseLocked("the consumer is gone", err)
	case err == errReplaced:
		w.loseLocked("the bucket was re-created", nil)
	case err != errDelivering && !errors.Is(err, nats.ErrDisconnected) && w.probes.Err() == nil:
		w.loseLocked("the log's end can't be checked", err)
	}
	w.signal()
}

var (
	// errReplaced means that another stream has the bucket's name.
	errReplaced = errors.New("replaced")
	// errDelivering ends a probe that deliveries have made unnecessary.
	errDelivering = errors.New("the consumer has more to deliver")
)

func (w *watch) ask(ctx context.Context, c *probeResult, reconnected bool) (err error) {
	fresh := c.head == 0
	if fresh {
		info, err := w.boundsOrLose(ctx)
		if err != nil {
			return err
		}
		c.head, c.headNano = info.State.LastSeq, nanos(info.TimeStamp)
	}
	if c.position, err = w.awaitPosition(ctx, c.head, reconnected); err != nil {
		return err
	}
	c.at = time.Now()
	if last := w.lastDelivery(); last.scanned >= c.head {
		c.position, c.idle = last, fresh && last.scanned == c.head
		return nil
	}
	c.idle = true
	if w.mustGuard(c.head) {
		c.bounds, err = w.boundsOrLose(ctx)
	}
	return err
}

// lastDelivery returns the position that the last delivery proves.
func (w *watch) lastDelivery() position {
	w.mu.Lock()
	defer w.mu.Unlock()
	return position{scanned: w.lastRev, delivered: w.received}
}

// boundsOrLose is bounds, and ends the watch of a replicated bucket if no leader answers in time.
func (w *watch) boundsOrLose(ctx context.Context) (*jetstream.StreamInfo, error) {
	if !w.b.api.reach.isReplicated() {
		return w.bounds(ctx)
	}
	defer w.b.api.onStall(leaderWait, func() {
		w.b.api.tryAnotherServer()
		w.lose(fmt.Sprintf("no answer from the bucket's leader for %v", leaderWait), nil)
	})()
	return w.bounds(ctx)
}

// awaitPosition waits until the consumer has read the log up to head. It ends the watch if the consumer does not get
// there and delivers nothing: its server is down, or its replica is cut off.
func (w *watch) awaitPosition(ctx context.Context, head uint64, reconnected bool) (position, error) {
	a, last := w.b.api, w.lastDelivery()
	scope := w.req.Scope.String()
	stored, _ := a.reach.stalls.Load(scope)
	stalls, _ := stored.(int)
	patience := doubled(consumerWait, stalls)
	if w.listing || !a.reach.isReplicated() { // a new consumer would start over, or be on the same server
		patience = max(patience, listStall/2)
	}
	defer a.onStall(patience, sync.OnceFunc(func() {
		a.reach.stalls.Store(scope, stalls+1)
		w.lose(fmt.Sprintf("the consumer has not reached revision %d within %v", head, patience), nil)
	}))()
	if reconnected { // a server that has restarted does not answer pull requests for the consumers that it lost
		if err := a.request(ctx, "CONSUMER.INFO."+w.b.stream+"."+w.consumer, nil, nil); err != nil {
			return position{}, err
		}
	}
	for heartbeat := positionFirst; ; heartbeat = min(2*heartbeat, positionLast) {
		p, err := w.requestPosition(head, last, heartbeat)
		if err != nil {
			return position{}, err
		}
		if p.scanned >= head {
			a.reach.stalls.Delete(scope)
			return p, nil
		}
		select {
		case <-w.positionMoved:
		case <-time.After(4 * heartbeat):
		case <-ctx.Done():
			return position{}, ctx.Err()
		}
	}
}

// requestPosition returns the consumer's known position, and asks for a heartbeat if that is below head. Only a heartbeat
// has the position: CONSUMER.INFO omits what a filter skipped, and its pending count lags the log. The request has room
// for one byte, so it never takes a message.
func (w *watch) requestPosition(head uint64, last position, heartbeat time.Duration) (position, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.lost != nil {
		return position{}, w.lost
	}
	ready := w.messageReady
	w.messageReady = false
	switch {
	case last.scanned >= head:
		return last, nil
	case w.position.scanned >= head:
		return w.position, nil
	case w.received != last.delivered:
		return position{}, errDelivering
	case w.snapshot.active(): // its request has frequent heartbeats, and must be the only one
		return w.position, nil
	case ready && heartbeat == positionLast: // the pull request was lost, or waits for its turn
		w.puller.Reset()
		w.pullLocked()
		return position{}, errDelivering
	}
	body := fmt.Appendf(nil, `{"batch":1,"max_bytes":1,"expires":%d,"idle_heartbeat":%d}`, 4*heartbeat, heartbeat)
	return w.position, w.b.api.nc.PublishRequest(w.nextSubject, w.inbox+positionReply, body)
}

// bounds reads the stream info, checks that the stream was not replaced, and records its retention.
func (w *watch) bounds(ctx context.Context) (*jetstream.StreamInfo, error) {
	info, err := w.b.api.streamInfo(ctx, w.b.stream)
	if err != nil {
		return nil, err
	}
	if info.Created.UnixNano() != w.createdNano {
		return nil, errReplaced
	}
	if evictsCurrentValues(&info.Config) {
		w.evicts.Store(true)
	}
	if limit := ageLimit(&info.Config).Nanoseconds(); limit < w.ageLimit.Load() {
		w.ageLimit.Store(limit)
	}
	return info, nil
}

// applyProbe advances the frontier once the reader has every delivery that the last probe counted.
func (w *watch) applyProbe(ctx context.Context) error {
	w.mu.Lock()
	c := w.probeResult
	if c != nil && w.returned.received >= c.delivered {
		w.probeResult = nil
		if w.received == c.delivered && c.idle { // the last delivery's count is out of date
			w.pending, w.outEnd.pending = 0, 0
		}
	}
	w.mu.Unlock()
	if c == nil || w.returned.received < c.delivered {
		return nil
	}
	if c.head <= w.returned.rev { // any later message was written after the head was read
		w.returned.advance(c.head, c.headNano)
		return nil
	}
	p := protocol.Progress{Head: c.head, Scanned: c.scanned, Delivered: c.delivered, Received: w.returned.received, Current: w.returned.rev}
	if !protocol.FrontierIsProven(p) {
		return nil
	}
	if c.bounds != nil {
		if err := w.overrun(ctx, c.bounds); err != nil {
			return err
		}
	}
	w.returned.advance(c.head, c.headNano)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.outBehind = w.outBehind || !w.cutAt.IsZero()
	if c.at.After(w.cutAt) {
		w.cutAt = time.Time{}
	}
	return nil
}

// mustGuard reports whether a gap before rev may be a loss. Gaps are expected in a re-list up to its initial head, and
// a listing may omit messages that are removed while it runs.
func (w *watch) mustGuard(rev uint64) bool { return !w.listing && (!w.relist || rev > w.info.Last) }

// guard checks the log's first revision before updates after a gap are returned, so that evicted messages cause an
// expiry instead of being skipped. The check is exact for the whole bucket. In a filtered watch other keys leave gaps
// too, so it assumes a loss whenever the first revision has passed the last one returned.
func (w *watch) guard(ctx context.Context, gapped bool) error {
	if !gapped || !w.mustGuard(w.outEnd.rev) {
		return nil
	}
	ctx, cancel := w.b.deadline(ctx)
	defer cancel()
	info, err := w.bounds(ctx)
	switch {
	case err == errReplaced:
		return &lostError{bucket: w.b.name, why: "the bucket was re-created"}
	case err != nil:
		return &lostError{bucket: w.b.name, why: "a gap in the revisions can't be checked", err: err}
	}
	w.checkAt = time.Now()
	return w.overrun(ctx, info)
}

// overrun returns a *kv.ExpiredError if retention may have evicted messages after the last revision returned, or for a
// re-list after its initial head. If the log evicts nothing, or the gap is too recent to have aged out, the missing
// messages were only superseded.
func (w *watch) overrun(ctx context.Context, now *jetstream.StreamInfo) error {
	base := w.returned
	if w.relist {
		base.advance(w.info.Last, nanos(w.info.ServerTime))
	}
	if !protocol.LiveGapIsExpiry(w.evicts.Load(), base.rev, now.State.FirstSeq) || gapIsYoung(now, base.nano, w.ageLimit.Load()) {
		return w.b.checkPinned(ctx, now, kv.CursorAt(base.rev), base.nano)
	}
	return &kv.ExpiredError{Bucket: w.b.name, Cursor: kv.CursorAt(base.rev), First: now.State.FirstSeq}
}

// nanos returns t in Unix nanoseconds, or 0 for the zero time.
func nanos(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixNano()
}

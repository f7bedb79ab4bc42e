package kvwatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/pace"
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
	// unprobed is a delivery count that matches no probe.
	unprobed = math.MaxUint64
)

// probeResult holds the log's head, the consumer's position and the log's bounds, read in that order.
type probeResult struct {
	head     uint64
	headNano int64 // the watermark of head, or 0 if unknown
	jsapi.Position
	idle   bool                  // the consumer had nothing more to deliver
	bounds *jetstream.StreamInfo // nil when the head needs no guard
	at     time.Time
}

// probePlan is what decides when the next probe starts. It belongs to the reader.
type probePlan struct {
	goal      mark      // the frontier that the reader is waiting for: a head of the log, and when it was read
	probedAt  time.Time // when the last probe began; zero after a reconnect
	received  uint64    // the deliveries received by then, or unprobed
	dataAt    time.Time // when updates were last returned
	offeredAt time.Time // when an offered head was last taken
}

// probeKind selects what a probe reads before the consumer's position.
type probeKind uint8

const (
	probeNone      probeKind = iota
	probeGoal                // nothing: the goal is its head
	probeHead                // the log's head
	probeReconnect           // the log's head, and whether the consumer still exists
)

func (w *watch) belowGoal() bool { return w.out.reported.rev < w.plan.goal.rev }

// startProbe starts a probe if one is due. None is while there are updates to return.
func (w *watch) startProbe() {
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.in.probing || w.in.lost != nil || len(w.in.updates) > 0 {
		return
	}
	kind := w.dueProbeLocked(now)
	if kind == probeNone {
		return
	}
	w.in.probing, w.plan.probedAt, w.plan.received = true, now, w.in.last.received
	var c probeResult
	if kind == probeGoal {
		c.head, c.headNano = w.plan.goal.rev, w.plan.goal.nano
	}
	w.workers.Go(func() { w.probe(c, kind == probeReconnect) })
}

// dueProbeLocked returns the probe that is due at now.
func (w *watch) dueProbeLocked(now time.Time) probeKind {
	p, last := &w.plan, w.in.last
	quiet := min(now.Sub(p.probedAt), now.Sub(p.dataAt))
	stalled := quiet >= hydrateProbeEvery
	backlogJustEnded := last.pending == 0 && last.received != p.received
	switch {
	case p.probedAt.IsZero():
		return probeReconnect
	case w.belowGoal() && (backlogJustEnded || stalled):
		return probeGoal
	case w.in.drain.wanted && w.in.replica.reachedAt != 0:
		return probeHead
	case last.pending > 0 && stalled: // the pending messages may have been removed
		return probeHead
	case min(quiet, now.Sub(p.offeredAt)) >= w.probeInterval():
		return probeHead
	}
	return probeNone
}

// probeInterval returns the time between the probes of an idle watch.
func (w *watch) probeInterval() time.Duration {
	if w.src.cfg.ProbeEvery != 0 {
		return w.probeEvery()
	}
	share := pace.Probe
	if w.stream.API.Reach.IsReplicated() {
		share = pace.ReplicatedProbe
	}
	return pace.Interval(w.probeEvery(), share, int(w.nodes.Load()))
}

// offer passes a watch the stream info that another caller has read, which saves it a probe.
func (w *watch) offer(info *jetstream.StreamInfo) {
	if info.Created.UnixNano() == w.createdNano {
		w.noteSettings(info)
		w.offerHead(&mark{rev: info.State.LastSeq, nano: w.watermark(info)})
	}
}

// offerHead passes the reader a revision that the log has reached.
func (w *watch) offerHead(head *mark) {
	for old := w.offered.Load(); (old == nil || old.rev <= head.rev) && !w.offered.CompareAndSwap(old, head); {
		old = w.offered.Load() // of concurrent offers the highest stays, since its caller may wait for it
	}
	w.signal()
}

// takeOffer makes the offered head the watch's goal. It waits for a goal that is not reached yet, so that goals can't
// outrun the probes.
func (w *watch) takeOffer() {
	if w.belowGoal() {
		return
	}
	head := w.offered.Swap(nil)
	if head == nil {
		return
	}
	w.plan.offeredAt = time.Now()
	if head.rev <= w.out.returned.rev {
		w.out.returned.advance(head.rev, head.nano)
	} else {
		w.plan.goal, w.plan.received = *head, unprobed
	}
}

// probe completes c and passes it to the reader. It reads the log's head unless c has one.
func (w *watch) probe(c probeResult, reconnected bool) {
	err := w.ask(w.background, &c, reconnected)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.in.probing = false
	switch code := jsclient.Code(err); {
	case err == nil:
		w.in.probed = &c
	case code == jsclient.CodeStreamNotFound:
		w.loseLocked("the bucket is gone", kv.ErrBucketNotFound)
	case code == jsclient.CodeConsumerNotFound:
		w.loseConsumerLocked("the consumer is gone", err)
	case err == errReplaced:
		w.loseLocked("the bucket was re-created", nil)
	case err != errDelivering && !errors.Is(err, nats.ErrDisconnected) && w.background.Err() == nil:
		w.loseLocked("the bucket's last revision can't be checked", err)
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
		c.head, c.headNano = info.State.LastSeq, w.watermark(info)
	}
	if c.Position, err = w.awaitPosition(ctx, c.head, reconnected); err != nil {
		return err
	}
	c.at = time.Now()
	if last := w.lastDelivery(); last.Scanned >= c.head {
		c.Position, c.idle = last, fresh && last.Scanned == c.head
		return nil
	}
	c.idle = true
	if w.mustGuard(c.head) {
		c.bounds, err = w.boundsOrLose(ctx)
	}
	return err
}

// lastDelivery returns the position that the last delivery proves.
func (w *watch) lastDelivery() jsapi.Position {
	w.mu.Lock()
	defer w.mu.Unlock()
	return jsapi.Position{Scanned: w.in.last.rev, Delivered: w.in.last.received}
}

// boundsOrLose is bounds, and ends the watch of a replicated bucket if no leader answers in time.
func (w *watch) boundsOrLose(ctx context.Context) (*jetstream.StreamInfo, error) {
	if !w.stream.API.Reach.IsReplicated() {
		return w.bounds(ctx)
	}
	defer w.stream.API.OnStall(bucket.ElectionWait, func() {
		w.lose(fmt.Sprintf("no answer from the bucket's stream leader for %v", bucket.ElectionWait), nil)
	})()
	return w.bounds(ctx)
}

// awaitPosition waits until the consumer has read the log up to head. It ends the watch if the consumer does not get
// there and delivers nothing: its server is down, or its replica is cut off.
func (w *watch) awaitPosition(ctx context.Context, head uint64, reconnected bool) (jsapi.Position, error) {
	a, last := w.stream.API, w.lastDelivery()
	scope := w.req.Scope.String()
	stored, _ := a.Reach.Stalls.Load(scope)
	stalls, _ := stored.(int)
	patience := backoff.Double(consumerWait, stalls, jsclient.MaxBackoff)
	if w.listing || !a.Reach.IsReplicated() { // a new consumer would start over, or be on the same server
		patience = max(patience, listStall/2)
	}
	w.mu.Lock()
	patience += w.startupLocked()
	w.mu.Unlock()
	defer a.OnStall(patience, sync.OnceFunc(func() {
		a.Reach.Stalls.Store(scope, stalls+1)
		w.src.stalledOn.Store(new(w.server))
		w.mu.Lock()
		defer w.mu.Unlock()
		w.loseConsumerLocked(fmt.Sprintf("the consumer has not reached revision %d within %v", head, patience), nil)
	}))()
	if reconnected { // a server that has restarted does not answer pull requests for the consumers that it lost
		if err := a.Request(ctx, "CONSUMER.INFO."+w.stream.Name+"."+w.consumer, nil, nil); err != nil {
			return jsapi.Position{}, err
		}
	}
	for heartbeat := positionFirst; ; heartbeat = min(2*heartbeat, positionLast) {
		p, err := w.requestPosition(head, last, heartbeat)
		if err != nil {
			return jsapi.Position{}, err
		}
		if p.Scanned >= head {
			a.Reach.Stalls.Delete(scope)
			return p, nil
		}
		select {
		case <-w.positionMoved:
		case <-time.After(4 * heartbeat):
		case <-ctx.Done():
			return jsapi.Position{}, ctx.Err()
		}
	}
}

// requestPosition returns the consumer's known position, and asks for a heartbeat if that is below head. Only a heartbeat
// has the Position: CONSUMER.INFO omits what a filter skipped, and its pending count lags the log. The request has room
// for one byte, so it never takes a message.
func (w *watch) requestPosition(head uint64, last jsapi.Position, heartbeat time.Duration) (jsapi.Position, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.in.lost != nil {
		return jsapi.Position{}, w.in.lost
	}
	ready := w.in.messageReady
	w.in.messageReady = false
	switch {
	case last.Scanned >= head:
		return last, nil
	case w.in.position.Scanned >= head:
		return w.in.position, nil
	case w.in.last.received != last.Delivered:
		return jsapi.Position{}, errDelivering
	case w.in.snapshot.active(): // its request has frequent heartbeats, and must be the only one
		return w.in.position, nil
	case ready && heartbeat == positionLast: // the pull request was lost, or waits for its turn
		w.puller.Reset()
		w.pullLocked()
		return jsapi.Position{}, errDelivering
	}
	body := fmt.Appendf(nil, `{"batch":1,"max_bytes":1,"expires":%d,"idle_heartbeat":%d}`, 4*heartbeat, heartbeat)
	return w.in.position, w.stream.API.Conn.PublishRequest(w.nextSubject, w.inbox+positionReply, body)
}

// bounds reads the stream info, checks that the stream was not replaced, and records its retention.
func (w *watch) bounds(ctx context.Context) (*jetstream.StreamInfo, error) {
	info, err := w.stream.API.StreamInfo(ctx, w.stream.Name)
	if err != nil {
		return nil, err
	}
	if info.Created.UnixNano() != w.createdNano {
		return nil, errReplaced
	}
	w.noteSettings(info)
	return info, nil
}

// noteSettings records the size of the fleet and the log's retention.
func (w *watch) noteSettings(info *jetstream.StreamInfo) {
	w.nodes.Store(int64(info.State.Consumers))
	w.clock.Store(&serverClock{kvstream.Nanos(info.TimeStamp), time.Now()})
	retention := w.stream.Retention(info)
	w.risk.Note(retention)
	w.risk.NoteLargest(retention.Floor.Largest, info.State.LastSeq)
	w.noteLeader(info)
}

// applyProbe moves the frontier to the head that the last probe read, if that is proven.
func (w *watch) applyProbe(ctx context.Context) error {
	c, returned := w.takeProbeResult(), &w.out.returned
	if c == nil {
		return nil
	}
	if c.head <= returned.rev { // only the watermark can move: any later message was written after the head was read
		returned.advance(c.head, c.headNano)
		w.noteIdle(c)
		return nil
	}
	p := protocol.Progress{Head: c.head, Scanned: c.Scanned, Delivered: c.Delivered, Received: returned.received, Current: returned.rev}
	if !protocol.FrontierIsProven(p) {
		return nil
	}
	if c.bounds != nil { // the revisions up to the head are a gap like any other
		if err := w.overrun(ctx, c.bounds, c.at, w.keptUp()); err != nil {
			return err
		}
	}
	returned.advance(c.head, c.headNano)
	w.reportCut(c.at)
	w.noteIdle(c)
	return nil
}

// noteIdle ends the lag of the last delivery, once a probe has found nothing more to deliver.
func (w *watch) noteIdle(c *probeResult) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if c.idle && w.in.last.received == c.Delivered {
		w.in.late = false
	}
}

// takeProbeResult returns the last probe's result, once: when the reader has returned every delivery that it counted.
func (w *watch) takeProbeResult() *probeResult {
	w.mu.Lock()
	defer w.mu.Unlock()
	c := w.in.probed
	if c == nil || w.out.returned.received < c.Delivered {
		return nil
	}
	w.in.probed = nil
	if c.idle && w.in.last.received == c.Delivered { // the last delivery's count is out of date
		w.in.last.pending, w.out.end.pending = 0, 0
	}
	return c
}

// keptUp reports whether the revisions that a probe has passed were skipped without a lag or an interruption.
func (w *watch) keptUp() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.in.late && !w.in.behind && w.in.cutAt.IsZero()
}

// reportCut marks a frontier as behind if pulling was interrupted. Only a probe that ended after the interruption clears it.
func (w *watch) reportCut(probedAt time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.out.behind = w.out.behind || !w.in.cutAt.IsZero()
	if probedAt.After(w.in.cutAt) {
		w.in.cutAt = time.Time{}
	}
}

// probeEvery returns the interval of an idle watch's probes in a small fleet.
func (w *watch) probeEvery() time.Duration {
	every := cmp.Or(w.src.cfg.ProbeEvery, 5*time.Second)
	if w.stream.API.Reach.IsReplicated() { // another replica can take over, so look for failures more often
		every /= 2
	}
	if w.req.OnGap == kv.GapReported { // a watermark that is older than half of the max age excuses no gap
		every = min(every, max(w.risk.MaxAge()/4, time.Second))
	}
	if w.needsRecentContact() {
		every = min(every, contactProbeEvery)
	}
	return every
}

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

	"github.com/typedfold/fold/internal/nats/pace"
	"github.com/typedfold/fold/internal/sys/backoff"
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
	case min(since, now.Sub(w.dataAt), now.Sub(w.offeredAt)) >= w.probeInterval():
		hydrating = false
	default:
		return
	}
	w.probeOn, w.probedAt, w.probed = true, now, w.received
	c := probeResult{}
	if hydrating {
		c.head, c.headNano = w.goal, w.goalNano
	}
	w.probing.Go(func() { w.probe(c, reconnected) })
}

// probeInterval returns the time between the probes of an idle watch.
func (w *watch) probeInterval() time.Duration {
	if w.b.cfg.Watch.ProbeEvery != 0 {
		return w.probeEvery
	}
	share := pace.Probe
	if w.b.api.reach.isReplicated() {
		share = pace.ReplicatedProbe
	}
	return pace.Interval(w.probeEvery, share, int(w.nodes.Load()))
}

// offer passes a watch the stream info that another caller has read, which saves it a probe.
func (w *watch) offer(info *jetstream.StreamInfo) {
	if info.Created.UnixNano() == w.createdNano {
		w.noteSettings(info)
		w.offered.Store(&mark{rev: info.State.LastSeq, nano: nanos(info.TimeStamp)})
		w.signal()
	}
}

// takeOffer makes the offered head the watch's goal. It waits for a goal that is not reached yet, so that goals can't
// outrun the probes.
func (w *watch) takeOffer() {
	if w.reportedRev < w.goal {
		return
	}
	head := w.offered.Swap(nil)
	if head == nil {
		return
	}
	if w.offeredAt = time.Now(); head.rev <= w.returned.rev {
		w.returned.advance(head.rev, head.nano)
	} else {
		w.goal, w.goalNano, w.probed = head.rev, head.nano, unprobed
	}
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
	patience := backoff.Double(consumerWait, stalls, maxBackoff)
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
	w.noteSettings(info)
	return info, nil
}

// noteSettings records the size of the fleet, and the strictest retention so far.
func (w *watch) noteSettings(info *jetstream.StreamInfo) {
	r := w.b.retention(info)
	w.nodes.Store(int64(info.State.Consumers))
	w.mu.Lock()
	defer w.mu.Unlock()
	w.evicts.Store(w.evicts.Load() || r.EvictsCurrentValues)
	w.ageLimit.Store(min(w.ageLimit.Load(), r.AgeLimit.Nanoseconds()))
	w.shortestLife.Store(min(w.shortestLife.Load(), shortestLife(r).Nanoseconds()))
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

// nanos returns t in Unix nanoseconds, or 0 for the zero time.
func nanos(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixNano()
}

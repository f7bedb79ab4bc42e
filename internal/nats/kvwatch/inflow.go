package kvwatch

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/runtime/kv"
)

// inflow is the receiving side of a watch: all that the subscription and the probe pass to the reader. watch.mu guards it.
type inflow struct {
	acks     jsapi.AckParser
	updates  []kv.Update
	bytes    int      // of updates
	last     mark     // the last delivery; initially the cursor
	gapped   bool     // a revision was skipped since the last gap check
	paused   bool     // nothing more is requested until the reader makes room
	activity uint64   // incremented on each message and when pulling restarts
	status   liveness // at the last message that was no delivery
	snapshot snapshot
	lost     error // why the watch has ended

	// cutAt is when pulling restarted after an interruption. The next delivery, or a later probe, clears it.
	cutAt  time.Time
	behind bool // updates follow an interruption

	late   bool // the last delivery arrived long after it was written, or predates the watch
	lagged bool // a revision was skipped next to such a delivery, since the buffers were swapped

	arrivedAt time.Time // of the last message or heartbeat
	lapsedAt  time.Time // when an expired request was last replaced late

	heard         int64     // the latest watermark of a mirror that may be pinned; see watch.watermark
	originAskedAt time.Time // for that

	firstPull    firstPull
	drain        drainState
	replica      replicaCheck
	position     jsapi.Position // from the last heartbeat
	messageReady bool           // a position request found a message ready for delivery
	probing      bool           // a probe is running
	probed       *probeResult   // of the last probe, until the reader applies it
}

// onMessage is the subscription's handler. Calls are serialized.
func (w *watch) onMessage(m *nats.Msg) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.in.activity++
	if w.in.lost != nil {
		return
	}

	now := time.Now()
	if !w.in.arrivedAt.IsZero() && now.Sub(w.in.arrivedAt) > w.maxSilence() { // as when the process was frozen
		w.in.cutAt = now
	}
	w.in.arrivedAt = now

	if n := len(w.stream.Prefix); len(m.Subject) > n && m.Subject[:n] == w.stream.Prefix {
		w.deliverLocked(m, m.Subject[n:])
	} else {
		w.in.status = liveness{activity: w.in.activity, at: now}
		if w.puller.ExpiredFor(keepUpEvicting) {
			w.in.lapsedAt = now
		}
		w.statusLocked(m)
	}
	w.noteReachedLocked()
}

// deliverLocked buffers one delivery. A gap in the consumer sequence means a lost message, and ends the watch before
// the reader can move past it.
func (w *watch) deliverLocked(m *nats.Msg, key string) {
	w.in.behind, w.in.cutAt = w.in.behind || !w.in.cutAt.IsZero(), time.Time{}
	ack, ok := w.in.acks.Parse(m.Reply)
	if w.in.snapshot.active() {
		w.in.snapshot.delivered(m.Size())
	} else {
		w.puller.Delivered(m, ack.Pending)
	}
	switch {
	case !ok:
		w.in.last.received++
	case ack.ConsumerSeq != w.in.last.received+1:
		w.loseLocked(fmt.Sprintf("delivery %d came after %d", ack.ConsumerSeq, w.in.last.received), nil)
		return
	case ack.StreamSeq <= w.in.last.rev:
		w.loseLocked(fmt.Sprintf("revision %d came after %d", ack.StreamSeq, w.in.last.rev), nil)
		return
	case ack.ConsumerSeq == 1 && ack.StreamSeq <= w.in.position.Scanned:
		// A restarted server has created the consumer again, and may have recovered a deleted value. See placement.go.
		w.loseConsumerLocked(fmt.Sprintf("the consumer has started over at revision %d", ack.StreamSeq), nil)
		return
	default:
		late := w.isLate(ack.StreamSeq, ack.UnixNano)
		w.in.lagged = w.in.lagged || ack.StreamSeq != w.in.last.rev+1 && (late || w.in.late)
		w.in.late = late
		w.stream.API.Reach.NoteStored(ack.StreamSeq)
		w.in.gapped = w.in.gapped || ack.StreamSeq != w.in.last.rev+1
		w.in.last = mark{received: ack.ConsumerSeq, rev: ack.StreamSeq, pending: ack.Pending, nano: ack.UnixNano}
	}
	if m.Size() > w.largestGet && w.largestGet > 0 {
		w.stream.LargeKeys.Add(key)
	}
	if w.exact || w.req.Scope.Contains(key) {
		if n := len(w.in.updates); n == cap(w.in.updates) { // append grows a large slice by only a quarter
			w.in.updates = slices.Grow(w.in.updates, max(min(n, w.src.cfg.Batch+1-n), 1))
		}
		w.in.updates = append(w.in.updates, kv.Update{
			Key: key, Value: m.Data, Version: kv.Revision(ack.StreamSeq), UnixNano: ack.UnixNano, Op: kv.OpPut, Reason: kv.ReasonUser,
		})
		w.in.bytes += len(key) + len(m.Data)
		if m.Header != nil || len(m.Data) == 0 {
			w.stream.NoteMarker(m.Header)
			w.stream.ApplyHeaders(&w.in.updates[len(w.in.updates)-1], m.Header, kvstream.StatedSize(m.Header, m.Data))
		}
		if len(w.in.updates) == 1 {
			w.signal()
		}
	}
	w.pullLocked()
}

// A delivery is late after keepUp. Where messages can expire it is after keepUpEvicting, the shortest TTL.
const keepUp, keepUpEvicting = time.Minute, time.Second

// isLate reports whether a delivery shows that the watch lags the log.
func (w *watch) isLate(rev uint64, written int64) bool {
	if rev < w.info.Last {
		return true
	}
	limit := keepUp
	if w.risk.Possible() {
		limit = keepUpEvicting
	}
	clock := w.clock.Load()
	return clock == nil || clock.nano == 0 || clock.now()-written > limit.Nanoseconds()
}

// pullLocked keeps a request open unless a full batch waits for the reader.
func (w *watch) pullLocked() {
	c := &w.src.cfg
	if w.in.paused = len(w.in.updates) > c.Batch || w.in.bytes > c.MaxBytes; w.in.paused || w.in.lost != nil {
		return
	}
	var err error
	if w.in.snapshot.active() {
		err = w.pullSnapshotLocked()
	} else {
		room := c.Batch + 1 - len(w.in.updates) // until it pauses
		err = w.puller.Pull(min(room, c.Batch), c.MaxBytes)
	}
	if err != nil {
		w.loseLocked("pull", err)
	}
	w.requestDrainedLocked()
}

// statusLocked handles a heartbeat, the end of a request, or the end of the consumer.
func (w *watch) statusLocked(m *nats.Msg) {
	code, text := jsapi.Status(m)
	switch {
	case code == jsapi.StatusHeartbeat:
		w.heartbeatLocked(m)
	case code == jsapi.StatusNoResponders:
		w.noRespondersLocked(m.Subject)
	case !w.puller.Status(m): // consumer deleted, leadership change, server shutdown, ...
		w.loseConsumerLocked(fmt.Sprintf("the server ended it: %s (%s)", text, code), nil)
	case m.Subject == w.inbox+positionReply:
		w.in.messageReady = code == jsapi.StatusConflict
	case m.Subject == w.inbox+drainedReply:
		w.drainedEndedLocked(code)
	default:
		w.endSnapshotLocked()
		w.pullLocked()
	}
}

const (
	// firstPullWait is how long a first pull without responders is repeated. It is short, so that the pull does not
	// reach a server that has restarted meanwhile. See placement.go.
	firstPullWait = 250 * time.Millisecond
	// firstPullPause is the pause before each repetition.
	firstPullPause = 10 * time.Millisecond
)

// firstPull tracks the requests that found no responders before the consumer's first answer.
type firstPull struct {
	misses   uint64
	deadline time.Time // zero unless the first pull was one of them
}

// noRespondersLocked handles a request that has not reached the consumer. That ends the watch, unless the consumer is
// new: in a cluster, the answer to its creation can overtake its subscription.
func (w *watch) noRespondersLocked(reply string) {
	reply = strings.TrimPrefix(reply, w.inbox)
	isPull := reply != positionReply && reply != drainedReply

	first := &w.in.firstPull
	first.misses++
	if first.misses == 1 && isPull {
		first.deadline = time.Now().Add(firstPullWait)
	}

	onlyMisses := first.misses == w.in.activity // no answer, and no reconnect
	if !onlyMisses || time.Now().After(first.deadline) {
		w.loseConsumerLocked("the consumer is gone", natsperm.NoResponders(w.nextSubject))
		return
	}

	switch reply {
	case positionReply: // the probe repeats it
		return
	case drainedReply:
		w.in.drain.open = false
	case snapshotReply:
		w.in.snapshot.open = 0
		w.in.snapshot.window = 1
	default:
		w.puller.Reset()
	}

	time.AfterFunc(firstPullPause, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.pullLocked()
	})
}

// heartbeatLocked records the consumer's position.
func (w *watch) heartbeatLocked(m *nats.Msg) {
	p, err := jsapi.Heartbeat(m, w.in.last.received)
	if err != nil {
		w.loseLocked(err.Error(), nil)
		return
	}
	w.drainedLocked(p)
	if p.Scanned > w.in.position.Scanned {
		w.in.position = p
		notify(w.positionMoved)
	}
}

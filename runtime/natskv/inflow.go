package natskv

import (
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/runtime/kv"
)

// pullExpires is how long the server keeps a request.
const pullExpires = 30 * time.Second

// onMessage is the subscription's handler. Calls are serialized.
func (w *watch) onMessage(m *nats.Msg) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.activity++
	if w.lost != nil {
		return
	}
	if n := len(w.b.prefix); len(m.Subject) > n && m.Subject[:n] == w.b.prefix {
		w.deliverLocked(m, m.Subject[n:])
	} else {
		w.statusLocked(m)
	}
}

// deliverLocked buffers one delivery. A gap in the consumer sequence means a lost message, and ends the watch before
// the reader can move past it.
func (w *watch) deliverLocked(m *nats.Msg, key string) {
	w.behind, w.cutAt = w.behind || !w.cutAt.IsZero(), time.Time{}
	ack, ok := w.parser.parse(m.Reply)
	if w.snapshot.active() {
		w.snapshot.delivered(m.Size())
	} else {
		w.puller.Delivered(m, ack.pending)
	}
	switch {
	case !ok:
		w.received++
	case ack.consumerSeq != w.received+1:
		w.loseLocked(fmt.Sprintf("delivery %d came after %d", ack.consumerSeq, w.received), nil)
		return
	case ack.streamSeq <= w.lastRev:
		w.loseLocked(fmt.Sprintf("revision %d came after %d", ack.streamSeq, w.lastRev), nil)
		return
	default:
		w.received = ack.consumerSeq
		w.gapped = w.gapped || ack.streamSeq != w.lastRev+1
		w.lastRev, w.lastNano, w.pending = ack.streamSeq, ack.unixNano, ack.pending
	}
	if w.exact || w.req.Scope.Contains(key) {
		w.in = append(w.in, kv.Update{
			Key: key, Value: m.Data, Version: kv.Revision(ack.streamSeq), UnixNano: ack.unixNano, Op: kv.OpPut, Reason: kv.ReasonUser,
		})
		w.inBytes += len(key) + len(m.Data)
		if m.Header != nil || len(m.Data) == 0 {
			w.b.applyHeaders(&w.in[len(w.in)-1], m.Header, statedSize(m.Header, m.Data))
		}
		if len(w.in) == 1 {
			w.signal()
		}
	}
	w.pullLocked()
}

// pullLocked keeps a request open unless a full batch waits for the reader.
func (w *watch) pullLocked() {
	c := &w.b.cfg.Watch
	if w.paused = len(w.in) > c.Batch || w.inBytes > c.MaxBytes; w.paused || w.lost != nil {
		return
	}
	var err error
	if w.snapshot.active() {
		err = w.pullSnapshotLocked()
	} else {
		err = w.puller.Pull(c.Batch, c.MaxBytes)
	}
	if err != nil {
		w.loseLocked("pull", err)
	}
}

// statusLocked handles a heartbeat, the end of a request, or the end of the consumer.
func (w *watch) statusLocked(m *nats.Msg) {
	code, text := first(m.Header, headerStatus), first(m.Header, headerDescription)
	switch {
	case code == "100":
		w.heartbeatLocked(m.Header)
	case code == "503":
		w.loseLocked("the consumer is gone", nats.ErrNoResponders)
	case !w.puller.Status(m): // consumer deleted, leadership change, server shutdown, ...
		w.loseLocked(fmt.Sprintf("status %q %s", code, text), nil)
	case m.Subject == w.inbox+positionReply:
		w.messageReady = code == "409"
	default:
		w.endSnapshotLocked()
		w.pullLocked()
	}
}

// heartbeatLocked records the consumer's position. Heartbeats arrive in order with deliveries.
func (w *watch) heartbeatLocked(h nats.Header) {
	delivered, ok := headerNumber(h, "Nats-Last-Consumer")
	if !ok {
		return
	}
	if delivered > w.received {
		w.loseLocked(fmt.Sprintf("the server delivered %d messages, %d arrived", delivered, w.received), nil)
		return
	}
	if scanned, ok := headerNumber(h, "Nats-Last-Stream"); ok && scanned > w.position.scanned {
		w.position = position{scanned: scanned, delivered: delivered}
		notify(w.positionMoved)
	}
}

func headerNumber(h nats.Header, name string) (uint64, bool) {
	n, err := strconv.ParseUint(first(h, name), 10, 64)
	return n, err == nil
}

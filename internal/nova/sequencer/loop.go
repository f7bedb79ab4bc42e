package sequencer

import (
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/runtime/protocol"
)

// link is one message of the chain: a frame, or a renewal.
type link struct {
	f        frame.Frame
	fence    bool // takes no batches
	renews   bool
	releases bool
	size     int
	appends  []waiter
	after    []proof
	id       uint64
	place    uint64 // expected log sequence
	sent     uint64 // the event count when it was sent
	deadline time.Time
	answered bool
	reply    protocol.FrameReply // FrameRefused only if it is certainly not stored
	refused  bool                // a server refused it, which may prove nothing
	refusal  Refusal
	err      error
}

// waiter is one batch of a frame.
type waiter struct {
	start nova.Position
	end   nova.Position
	reservation
	done func(Result)
}

// proof is a response that is delayed until a link is stored.
type proof struct {
	asked  uint64 // the event count when it was asked for
	writes bool   // the link is this request's own fence
	f      func(frame.State, error)
}

func (l *Leader) run() {
	err := l.loop()
	l.checkRefusals()
	l.collect(0)
	l.end(err)
}

func (l *Leader) loop() error {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	var queue []item
	var replies []jslog.Reply
	for {
		if len(l.pending) > 0 {
			timer.Reset(time.Until(l.pending[0].deadline))
		} else {
			timer.Reset(time.Hour)
		}
		select {
		case <-l.wake:
		case <-timer.C:
			l.expire()
		}
		queue, replies = l.take(queue, replies)
		for i := range replies {
			if err := l.reply(replies[i]); err != nil {
				return err
			}
		}
		for i := range queue {
			l.admit(&queue[i])
		}
		clear(queue)
		l.proceed()
		if l.failure != nil && l.allAnswered() {
			if err := l.recover(); err != nil {
				return err
			}
			l.proceed()
		}
		if l.stopping && len(l.pending) == 0 && len(l.unsent) == 0 && l.failure == nil {
			if l.released {
				return ErrStopped
			}
			l.released = true
			l.unsent = append(l.unsent, &link{renews: true, releases: true})
			l.send()
		}
	}
}

func (l *Leader) take(queue []item, replies []jslog.Reply) ([]item, []jslog.Reply) {
	l.mu.Lock()
	defer l.mu.Unlock()
	queue, l.queue = l.queue, queue[:0]
	replies, l.replies = l.replies, replies[:0]
	return queue, replies
}

func (l *Leader) allAnswered() bool {
	for _, k := range l.pending {
		if !k.answered {
			return false
		}
	}
	return true
}

// expire times out the oldest pending link and all later ones, which depend on it.
func (l *Leader) expire() {
	if len(l.pending) == 0 || time.Now().Before(l.pending[0].deadline) {
		return
	}
	for _, k := range l.pending {
		if !k.answered {
			k.answered, k.reply, k.err = true, protocol.FrameUnknown, ErrTimeout
		}
	}
	l.failure = fmt.Errorf("%w within %v", ErrTimeout, l.o.AckTimeout)
}

// proceed admits and sends until the window is full.
func (l *Leader) proceed() {
	for {
		for len(l.unsent) < 2 && l.admitNext() { // one frame is being filled
		}
		if l.failure != nil || !l.send() {
			return
		}
	}
}

// admitNext admits or rejects the next queued append.
func (l *Leader) admitNext() bool {
	it, ok := l.waiting.next()
	if ok {
		l.events++
		l.admitAppend(&it)
	}
	return ok
}

// admit handles one request. Appends queue for their turn. Fences and state reads skip the queue, which is correct because
// unacknowledged appends may be ordered before or after them.
func (l *Leader) admit(it *item) {
	l.events++
	switch {
	case it.stop:
		for l.admitNext() {
		}
		l.stopping = true
	case it.append != nil && !l.stopping:
		l.waiting.add(*it)
	case it.append != nil:
		l.admitAppend(it)
	case l.stopping:
		l.refuse(it, nova.NotWritten(ErrStopped))
	case it.vote != nil:
		l.admitVote(it)
	case it.fence != nil && protocol.FenceInstalls(*it.fence, l.cursor.Token):
		l.admitFence(it)
	default:
		l.prove(withState(it.onState))
	}
}

func (l *Leader) refuse(it *item, err error) {
	it.release()
	if it.append != nil {
		it.appended(Result{Err: err})
	} else if it.onState != nil {
		it.onState(State{}, err)
	}
}

func withState(f func(State, error)) func(frame.State, error) {
	return func(s frame.State, err error) {
		f(State{Tail: s.Position(), Token: s.Token, Fence: s.Fence}, err)
	}
}

func (l *Leader) admitAppend(it *item) {
	a, done := it.append, it.appended
	// Start has confirmed the leadership, and a leader that has lost it dequeues nothing more.
	seen := protocol.AppendSeen{Leads: !l.stopping, Installed: l.cursor.Token, Fence: l.cursor.Fence, Cursor: l.cursor.Next}
	switch protocol.AdmitAppend(a.Append, seen) {
	case protocol.AppendAdmitted:
		l.join(a, waiter{reservation: it.reservation, done: done})
	case protocol.AppendMissed:
		it.release()
		l.miss(a.Match, done)
	case protocol.AppendFenced:
		it.release()
		l.prove(func(s frame.State, err error) {
			if err == nil {
				err = nova.Fenced(s.Token)
				call(l.o.Events.Refused)
			}
			done(Result{Err: err})
		})
	default:
		l.refuse(it, nova.NotWritten(ErrStopped))
	}
}

// miss fails a batch whose match is not the cursor, once that is known to hold for the log too.
func (l *Leader) miss(match uint64, done func(Result)) {
	missed := func(tail nova.Position) {
		done(Result{Err: nova.Missed(match, tail)})
		call(l.o.Events.Missed)
	}
	if tail := l.cursor.Position(); MissNeedsProof(match, tail.SeqNum) {
		l.prove(func(_ frame.State, err error) {
			if err != nil {
				done(Result{Err: err})
				return
			}
			missed(tail) // later batches of the confirming frame may have reached the match
		})
		return
	}
	l.afterAdmitted(func(s frame.State, err error) {
		if err != nil && MissNeedsProof(match, s.Next) { // the batches that passed the match have failed
			done(Result{Err: err})
			return
		}
		missed(s.Position())
	})
}

// join numbers an admitted batch and adds it to an unsent frame.
func (l *Leader) join(a *Append, w waiter) {
	now := max(l.o.Now().UnixMilli(), l.cursor.Timestamp)
	for i := range a.Records {
		a.Records[i].Timestamp = now
	}
	b := frame.Batch{Token: a.Token, HasMatch: a.HasMatch, Match: a.Match, Records: a.Records}
	size := frame.BatchSize(&b)
	k := l.open(size)
	k.f.Batches = append(k.f.Batches, b)
	k.size += size
	w.start = nova.Position{SeqNum: l.cursor.Next, Timestamp: now}
	l.cursor.Next += uint64(len(a.Records))
	l.cursor.Timestamp = now
	w.end = l.cursor.Position()
	k.appends = append(k.appends, w)
}

// open returns the last unsent frame if size more bytes fit, and otherwise a new one.
func (l *Leader) open(size int) *link {
	if n := len(l.unsent); n > 0 {
		if k := l.unsent[n-1]; !k.fence && !k.renews && k.size+size <= min(l.limit, fullFrame) {
			return k
		}
	}
	k := &link{f: frame.Frame{State: l.cursor}, size: frame.Head}
	l.unsent = append(l.unsent, k)
	return k
}

func (l *Leader) admitFence(it *item) {
	l.cursor.Token = *it.fence
	l.cursor.Fence++
	k := &link{f: frame.Frame{State: l.cursor}, fence: true}
	done := withState(it.onState)
	k.after = append(k.after, proof{asked: l.events, writes: true, f: func(s frame.State, err error) {
		if err == nil && l.o.Events.Fenced != nil {
			l.o.Events.Fenced(s.Token, s.Fence)
		}
		done(s, err)
	}})
	l.unsent = append(l.unsent, k)
}

// prove calls f with the committed state once a write sent after this call has confirmed the leadership.
func (l *Leader) prove(f func(frame.State, error)) {
	if len(l.unsent) == 0 {
		l.unsent = append(l.unsent, &link{f: frame.Frame{State: l.cursor}, renews: true})
	}
	k := l.unsent[len(l.unsent)-1]
	k.after = append(k.after, proof{asked: l.events, f: f})
}

// afterAdmitted calls f with the committed state once every batch admitted so far has succeeded, or one has failed.
func (l *Leader) afterAdmitted(f func(frame.State, error)) {
	settled := proof{asked: l.events, f: f}
	switch {
	case len(l.unsent) > 0:
		k := l.unsent[len(l.unsent)-1]
		k.after = append(k.after, settled)
	case len(l.pending) > 0:
		k := l.pending[len(l.pending)-1]
		settled.asked = 0 // it proves nothing
		k.after = append(k.after, settled)
	default:
		f(l.committed, nil)
	}
}

// fullFrame is the size limit for combining batches in a frame. A larger batch gets its own frame.
const fullFrame = 256 << 10

// send fills the window, and reports whether it sent anything.
func (l *Leader) send() (sent bool) {
	flying := 0
	for _, k := range l.pending {
		flying += k.size
	}
	for len(l.unsent) > 0 && len(l.pending) < l.window && l.failure == nil {
		if flying += l.unsent[0].size; flying > l.o.WindowBytes && len(l.pending) > 0 {
			break
		}
		sent = true
		k := l.unsent[0]
		l.unsent[0] = nil
		l.unsent = l.unsent[1:]
		l.pending = append(l.pending, k)
		l.sendLink(k)
	}
	if len(l.unsent) == 0 {
		l.unsent = nil
	}
	return sent
}

func (l *Leader) sendLink(k *link) {
	l.events++
	k.id, k.place, k.sent = l.nextID, l.last+1, l.events
	k.deadline = time.Now().Add(l.o.AckTimeout)
	k.answered, k.reply, k.err = false, protocol.FrameUnknown, nil
	k.refused, k.refusal = false, Refusal{WasReplicated: l.log.Replicated()}
	l.nextID++
	slot := l.slot
	if k.releases {
		slot = len(l.epoch.Control) - 1
	}
	m := jslog.Message{Slot: slot, Control: l.epoch.Control[slot], Last: l.last, Renews: k.renews, HandsBack: k.releases, Serial: l.epoch.Serial}
	if !k.renews {
		k.f.Epoch = l.epoch.Number
		l.buf = frame.Append(l.buf[:0], &k.f)
		m.Payload = l.buf
	}
	if err := l.chain.Send(k.id, m); err != nil {
		k.answered, k.reply, k.err = true, protocol.FrameRefused, err
		l.failure = err
		return
	}
	l.last++
	l.slot = (l.slot + 1) % len(l.epoch.Control)
}

// reply records a reply of the log and completes the stored links in order.
func (l *Leader) reply(r jslog.Reply) error {
	l.events++
	if len(l.pending) == 0 || r.ID < l.pending[0].id || r.ID-l.pending[0].id >= uint64(len(l.pending)) {
		return nil // a late reply to a message that is no longer pending
	}
	k := l.pending[r.ID-l.pending[0].id]
	if k.answered && r.Kind != protocol.FrameStored { // an acknowledgment can follow a deposed stream leader's refusal
		return nil
	}
	if r.Kind == protocol.FrameStored && r.Seq != k.place {
		return fmt.Errorf("%w: a frame is at log sequence %d and not at %d", jslog.ErrDamaged, r.Seq, k.place)
	}
	k.answered, k.reply, k.err = true, r.Kind, r.Err
	if k.refused = r.Kind == protocol.FrameRefused && !errors.Is(r.Err, nats.ErrNoResponders); k.refused {
		k.reply = protocol.FrameUnknown
	}
	if r.Kind != protocol.FrameStored && l.failure == nil {
		l.failure = r.Err
	}
	for len(l.pending) > 0 && l.pending[0].answered && l.pending[0].reply == protocol.FrameStored {
		l.complete()
	}
	return nil
}

// complete delivers the results of the oldest pending link, which is stored.
func (l *Leader) complete() {
	k := l.pending[0]
	l.pending[0] = nil
	l.pending = l.pending[1:]
	l.resetRecovery()
	if !k.renews {
		l.committed = k.f.After()
	}
	tail := l.committed.Position()
	for _, w := range k.appends {
		w.release()
		w.done(Result{Start: w.start, End: w.end, Tail: tail})
	}
	l.reportCommitted(k)
	for _, p := range k.after {
		var err error
		if !protocol.ProofCovers(protocol.Proof{Sent: k.sent}, p.asked) {
			err = nova.NotWritten(ErrUnproved)
		}
		p.f(l.committed, err)
	}
}

// abandon fails the requests of a link that is not stored, or may not be.
func (l *Leader) abandon(k *link, indefinite bool, why error) {
	for _, w := range k.appends {
		w.release()
		w.done(Result{Err: nova.Unavailable(why, indefinite)})
	}
	if indefinite && len(k.appends) > 0 && l.o.Events.Indefinite != nil {
		l.o.Events.Indefinite(len(k.appends))
	}
	for _, p := range k.after {
		p.f(l.committed, nova.Unavailable(why, indefinite && p.writes))
	}
}

// end fails all remaining requests.
func (l *Leader) end(err error) {
	for _, k := range l.pending {
		l.abandon(k, !k.answered || k.reply != protocol.FrameRefused, err)
	}
	for _, k := range l.unsent {
		l.abandon(k, false, err)
	}
	l.pending, l.unsent = nil, nil
	l.mu.Lock()
	l.closed, l.err = true, err
	queue := l.queue
	l.queue = nil
	l.mu.Unlock()
	for it, ok := l.waiting.next(); ok; it, ok = l.waiting.next() {
		l.refuse(&it, nova.NotWritten(err))
	}
	for i := range queue {
		l.refuse(&queue[i], nova.NotWritten(err))
	}
	_ = l.chain.Close() // no reply is needed anymore
	close(l.ended)
}

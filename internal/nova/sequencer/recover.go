package sequencer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/protocol"
)

// lead starts a new epoch and returns the log's state. Afterwards no message of an earlier epoch can be stored. The opening
// frame confirms the state: it is stored only if the frame that was read is still the newest, and nothing was written since
// the takeover.
func (l *Leader) lead(ctx context.Context) (frame.State, error) {
	epoch, err := l.log.TakeOver(ctx, l.o.Node)
	if err != nil {
		return frame.State{}, err
	}
	last, err := l.newest(ctx)
	if err != nil {
		return frame.State{}, err
	}
	f, err := frame.Parse(last.Payload)
	if err != nil {
		return frame.State{}, fmt.Errorf("%w: newest frame, at log sequence %d: %w", jslog.ErrDamaged, last.Seq, err)
	}
	state := f.After()
	opening := frame.Frame{Epoch: epoch.Number, State: state}
	id := l.nextID
	l.nextID++
	err = l.chain.Send(id, jslog.Message{Opens: true, Control: last.Seq, Last: epoch.Number, Payload: frame.Append(nil, &opening)})
	if err != nil {
		return frame.State{}, err
	}
	r, err := l.await(ctx, id)
	switch {
	case err != nil:
		return frame.State{}, err
	case r.Kind != protocol.FrameStored:
		return frame.State{}, fmt.Errorf("opening frame: %w", r.Err)
	}
	l.epoch, l.slot, l.last = epoch, 0, r.Seq
	l.window = l.o.Window
	if l.log.InFlight() > 0 {
		l.window = min(l.window, l.log.InFlight())
	}
	if epoch.Serial {
		l.window = 1
	}
	return state, nil
}

// errStaleRead means that a read returned stale data.
var errStaleRead = errors.New("stale read")

// newest returns the newest frame. A log that has begun has one, so an empty result is treated as stale and retried for
// AckTimeout.
func (l *Leader) newest(ctx context.Context) (jslog.Stored, error) {
	within, cancel := context.WithTimeout(ctx, l.o.AckTimeout)
	defer cancel()
	for wait := time.Millisecond; ; wait = min(2*wait, 100*time.Millisecond) {
		last, err := l.log.Last(ctx) // has its own timeout; canceling it would prove nothing
		if err != nil || last.Seq > 0 {
			return last, err
		}
		if backoff.Sleep(within, wait) != nil {
			return last, fmt.Errorf("%w: no frame found in a log that has one: %w", errStaleRead, within.Err())
		}
	}
}

// collect handles the replies that have arrived, and returns the first one to message id.
func (l *Leader) collect(id uint64) (own jslog.Reply, ok bool) {
	l.mu.Lock()
	replies := l.replies
	l.replies = nil
	l.mu.Unlock()
	for _, r := range replies {
		if r.ID == id && !ok {
			own, ok = r, true
		}
		_ = l.reply(r) // an acknowledgment at the wrong place leaves its link unsettled
	}
	return own, ok
}

// await waits for the reply to an opening frame.
func (l *Leader) await(ctx context.Context, id uint64) (jslog.Reply, error) {
	t := time.NewTimer(l.o.AckTimeout)
	defer t.Stop()
	for {
		if r, ok := l.collect(id); ok {
			l.signal() // requests may have come meanwhile
			return r, nil
		}
		select {
		case <-l.wake:
		case <-t.C:
			return jslog.Reply{}, fmt.Errorf("opening frame: %w within %v", ErrTimeout, l.o.AckTimeout)
		case <-ctx.Done():
			return jslog.Reply{}, ctx.Err()
		}
	}
}

// recover starts a new epoch, determines which pending links were stored, and resumes. It fails if another node leads, or if
// nothing can be stored within RecoverTimeout.
func (l *Leader) recover() error {
	if l.failedAt.IsZero() {
		l.failedAt = time.Now()
	}
	// A new epoch changes no permission or limit. But it settles a refusal that may be a deposed stream leader's.
	setup := errors.As(l.failure, new(*jslog.SetupError)) && len(l.pending) > 0
	if setup && l.checkRefusals() {
		return l.failure
	}
	began := time.Now()
	if l.o.Events.Recovering != nil {
		l.o.Events.Recovering(l.failure)
	}
	ctx, cancel := context.WithDeadline(context.Background(), l.failedAt.Add(l.o.RecoverTimeout))
	defer cancel()
	why := l.failure
	for resumes := false; !resumes; {
		switch err := l.retake(ctx); {
		case err == nil && setup && l.tries > 0:
			return l.failure
		case err == nil:
			resumes = true
		case errors.Is(err, ErrSuperseded), errors.Is(err, jslog.ErrDamaged), errors.Is(err, jslog.ErrNotFound),
			errors.As(err, new(*jslog.SetupError)):
			return errors.Join(err, why)
		default:
			why = errors.Join(err, l.failure)
		}
		if resumes && len(l.unsent) == 0 {
			break
		}
		// The pause follows the attempt, so that the timeout finds the links settled if the log responds.
		if err := l.pause(ctx); err != nil {
			return errors.Join(err, why)
		}
		l.tries++
	}
	l.failure = nil
	l.signal()
	if l.o.Events.Recovered != nil {
		l.o.Events.Recovered(time.Since(began))
	}
	return nil
}

// checkRefusals marks the refused links as not stored if the refusal proves that, and reports whether it does for all.
func (l *Leader) checkRefusals() bool {
	inDoubt := func(k *link) bool { return k.refused && k.reply == protocol.FrameUnknown }
	if !slices.ContainsFunc(l.pending, inDoubt) {
		return true
	}
	ctx, cancel := context.WithTimeout(context.Background(), l.o.AckTimeout)
	defer cancel()
	err := l.log.Current(ctx)
	for _, k := range l.pending {
		if inDoubt(k) {
			k.refusal.IsReplicated = err != nil || l.log.Replicated()
			k.refusal.Deleted = errors.Is(err, jslog.ErrNotFound)
			k.reply = k.refusal.Reply()
		}
	}
	return !slices.ContainsFunc(l.pending, inDoubt)
}

// pause backs off exponentially in the number of attempts since a message was stored.
func (l *Leader) pause(ctx context.Context) error {
	if l.tries > 0 && backoff.Sleep(ctx, backoff.Double(time.Millisecond, l.tries-1, 512*time.Millisecond)) != nil {
		return fmt.Errorf("the log stored nothing within %v: %w", l.o.RecoverTimeout, ErrTimeout)
	}
	return nil
}

// resetRecovery resets the recovery timeout and backoff after a stored message.
func (l *Leader) resetRecovery() { l.failedAt, l.tries = time.Time{}, 0 }

// retake starts a new epoch, and requeues the pending links that were not stored with the same order and sequence
// numbers. If another node leads, or has written in between, they fail and the leader stops instead, so that no session
// continues after a lost batch.
func (l *Leader) retake(ctx context.Context) error {
	now, err := l.log.Leader(ctx)
	if err != nil {
		return err
	}
	outdated := now.Number > 0 && now.Number < l.epoch.Number // from a server that has not seen this node's takeover
	if now.Node != l.o.Node && !outdated {
		if now.Number > l.epoch.Number {
			err = l.settle(ctx, now.Number)
		}
		return cmp.Or(err, fmt.Errorf("%w: %q", ErrSuperseded, now.Node))
	}
	state, err := l.lead(ctx)
	if err == nil {
		err = l.settle(ctx, l.epoch.Number)
	}
	switch {
	case err != nil:
		return err
	case state.Next < l.committed.Next || state.Fence < l.committed.Fence:
		return fmt.Errorf("%w: record %d and fence %d were acknowledged, but the log has tail %d and fence %d", jslog.ErrDamaged,
			int64(l.committed.Next)-1, l.committed.Fence, state.Next, state.Fence)
	case state != l.committed:
		l.committed = state
		return fmt.Errorf("%w, or did for a while", ErrSuperseded)
	}
	l.pending, l.unsent = nil, append(l.pending, l.unsent...)
	return nil
}

// settle completes the pending links that were stored, and marks those that never will be. takeover is the number of a
// later epoch, of any node. The stored links form a prefix, because each is conditional on the previous one.
func (l *Leader) settle(ctx context.Context, takeover uint64) error {
	if !l.epoch.Serial {
		takeover -= uint64(len(l.epoch.Control) - 1) // it is atomic, so no frame is stored from its first message on
	}
	stored := len(l.pending)
	for ; stored > 0; stored-- {
		k := l.pending[stored-1]
		fate, err := l.fate(ctx, k, takeover)
		if err != nil {
			return err
		}
		if fate == protocol.FateStored {
			break
		}
		if fate == protocol.FateAbsent {
			k.reply = protocol.FrameRefused
		}
	}
	for _, k := range l.pending[:max(stored-1, 0)] {
		if k.renews || !k.refused && k.reply != protocol.FrameRefused {
			continue
		}
		fate, err := l.fate(ctx, k, takeover) // a foreign message may have its place
		if err != nil {
			return err
		}
		if fate == protocol.FateAbsent {
			return fmt.Errorf("%w: the frame for log sequence %d was rejected, but the later one at %d is stored",
				jslog.ErrDamaged, k.place, l.pending[stored-1].place)
		}
	}
	for range stored {
		l.complete()
	}
	return nil
}

// fate returns the outcome of one link, given the log sequence of a later takeover. It is unknown only if the log was
// trimmed meanwhile. If another read could decide it, fate returns an error.
func (l *Leader) fate(ctx context.Context, k *link, takeover uint64) (protocol.FrameFate, error) {
	p := protocol.PendingFrame{
		Reply: k.reply, Place: k.place, Epoch: k.f.Epoch, Base: k.f.State.Next, Fences: k.fence, Fence: k.f.State.Fence,
	}
	seen := protocol.PlaceSeen{Opened: takeover}
	if k.renews && k.reply == protocol.FrameUnknown {
		return protocol.FateAbsent, nil // it may be sent again without harm
	}
	fate := protocol.SettleFrame(p, seen)
	if fate != protocol.FateUnknown {
		return fate, nil
	}
	at, err := l.log.From(ctx, k.place)
	switch {
	case err != nil:
		return protocol.FateUnknown, err
	case at.Seq < k.place:
		return protocol.FateUnknown, fmt.Errorf("%w: no frame from log sequence %d on, despite a takeover at %d",
			errStaleRead, k.place, takeover)
	}
	epoch, s, err := frame.ParseHead(at.Payload)
	if err != nil {
		return protocol.FateUnknown, fmt.Errorf("%w: log sequence %d: %w", jslog.ErrDamaged, at.Seq, err)
	}
	seen.Found, seen.Epoch, seen.Base, seen.Fence = at.Seq, epoch, s.Next, s.Fence
	fate = protocol.SettleFrame(p, seen)
	if fate == protocol.FateUnknown && AbsentByTime(k.f.After().Timestamp, s.Timestamp) { // its place was trimmed
		fate = protocol.FateAbsent
	}
	return fate, nil
}

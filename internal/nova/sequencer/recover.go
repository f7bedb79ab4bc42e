package sequencer

import (
	"context"
	"errors"
	"fmt"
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

// await waits for the reply to one message. It drops other replies, whose messages recovery resolves.
func (l *Leader) await(ctx context.Context, id uint64) (jslog.Reply, error) {
	t := time.NewTimer(l.o.AckTimeout)
	defer t.Stop()
	for {
		l.mu.Lock()
		replies := l.replies
		l.replies = nil
		l.mu.Unlock()
		for _, r := range replies {
			if r.ID == id {
				l.signal() // requests may have come meanwhile
				return r, nil
			}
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
	if errors.As(l.failure, new(*jslog.SetupError)) {
		return l.failure // a new epoch changes no permission or limit
	}
	began := time.Now()
	if l.o.Events.Recovering != nil {
		l.o.Events.Recovering(l.failure)
	}
	ctx, cancel := context.WithDeadline(context.Background(), l.failedAt.Add(l.o.RecoverTimeout))
	defer cancel()
	why := l.failure
	for ; ; l.tries++ {
		if err := l.pause(ctx); err != nil {
			return errors.Join(err, why)
		}
		state, err := l.retake(ctx)
		if err == nil {
			err = l.settle(ctx, state)
		}
		switch {
		case err == nil:
			l.failure = nil
			if len(l.unsent) > 0 {
				l.tries++
			}
			l.signal()
			if l.o.Events.Recovered != nil {
				l.o.Events.Recovered(time.Since(began))
			}
			return nil
		case errors.Is(err, ErrSuperseded), errors.Is(err, jslog.ErrDamaged), errors.Is(err, jslog.ErrNotFound), errors.As(err, new(*jslog.SetupError)):
			return errors.Join(err, why)
		}
		why = errors.Join(err, l.failure)
	}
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

// retake starts a new epoch, unless another node has taken over.
func (l *Leader) retake(ctx context.Context) (frame.State, error) {
	now, err := l.log.Leader(ctx)
	if err != nil {
		return frame.State{}, err
	}
	outdated := now.Number > 0 && now.Number < l.epoch.Number // from a server that has not seen this node's takeover
	if now.Node != l.o.Node && !outdated {
		return frame.State{}, fmt.Errorf("%w: %q", ErrSuperseded, now.Node)
	}
	return l.lead(ctx)
}

// settle completes the pending links that were stored, and requeues the others with the same order and sequence numbers. If
// the log holds more than this leader wrote, another node led in between. The others then fail and the leader stops, so that
// no session continues after a lost batch.
func (l *Leader) settle(ctx context.Context, state frame.State) error {
	fates, stored, err := l.fates(ctx)
	if err != nil {
		return err
	}
	for range stored {
		l.complete()
	}
	if state.Next < l.committed.Next || state.Fence < l.committed.Fence {
		return fmt.Errorf("%w: record %d and fence %d were acknowledged, but the log has tail %d and fence %d", jslog.ErrDamaged,
			int64(l.committed.Next)-1, l.committed.Fence, state.Next, state.Fence)
	}
	pending, unsent := l.pending, l.unsent
	l.pending, l.unsent = nil, nil
	if state == l.committed {
		l.unsent = append(pending, unsent...)
		return nil
	}
	lost := fmt.Errorf("%w, or did for a while", ErrSuperseded)
	l.committed = state
	for i, k := range pending {
		l.abandon(k, fates[stored+i] == protocol.FateUnknown, lost)
	}
	for _, k := range unsent {
		l.abandon(k, false, lost)
	}
	return lost
}

// fates returns the outcome of each pending link. The stored ones form a prefix, because each is conditional on the previous
// one.
func (l *Leader) fates(ctx context.Context) (fates []protocol.FrameFate, stored int, err error) {
	fates = make([]protocol.FrameFate, len(l.pending))
	for i := len(l.pending) - 1; i >= 0; i-- {
		if fates[i], err = l.fate(ctx, l.pending[i]); err != nil {
			return nil, 0, err
		}
		if fates[i] == protocol.FateStored {
			stored = i + 1
			break
		}
	}
	for i, k := range l.pending[:stored] {
		fates[i] = protocol.FateStored
		if k.reply != protocol.FrameRefused || k.renews {
			continue
		}
		// After a partition two servers may both take a frame, and a replaced primary can refuse what the present one stores.
		unanswered := *k
		unanswered.reply = protocol.FrameUnknown
		fate, err := l.fate(ctx, &unanswered)
		if err != nil {
			return nil, 0, err
		}
		if fate == protocol.FateAbsent {
			return nil, 0, fmt.Errorf("%w: the frame for log sequence %d was rejected, but the later one at %d is stored", jslog.ErrDamaged, k.place, l.pending[stored-1].place)
		}
	}
	return fates, stored, nil
}

// fate returns the outcome of one link. It is unknown only if the log was trimmed meanwhile. If another read could decide
// it, fate returns an error.
func (l *Leader) fate(ctx context.Context, k *link) (protocol.FrameFate, error) {
	p := protocol.PendingFrame{
		Reply: k.reply, Place: k.place, Epoch: k.f.Epoch, Base: k.f.State.Next, Fences: k.fence, Fence: k.f.State.Fence,
	}
	seen := protocol.PlaceSeen{Opened: l.last}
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
		return protocol.FateUnknown, fmt.Errorf("%w: no frame from log sequence %d on, but there is one at %d", errStaleRead, k.place, l.last)
	}
	epoch, s, err := frame.ParseHead(at.Payload)
	if err != nil {
		return protocol.FateUnknown, fmt.Errorf("%w: log sequence %d: %w", jslog.ErrDamaged, at.Seq, err)
	}
	seen.Found, seen.Epoch, seen.Base, seen.Fence = at.Seq, epoch, s.Next, s.Fence
	return protocol.SettleFrame(p, seen), nil
}

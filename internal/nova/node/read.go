package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/reader"
	"github.com/typedfold/fold/internal/nova/sequencer"
)

// errReadTimeout means that a read received nothing from the log for ReadTimeout.
var errReadTimeout = fmt.Errorf("%w: the read received no data from the log", nats.ErrTimeout)

// Read passes the records from start to out, and returns the position of the next one. A limit of 0 means no limit.
//
// Without follow, it ends at a tail that the leader confirmed after the read began, so it includes every append acknowledged
// before the call, up to the limit. The tail that JetStream reports is not enough, because a partitioned server returns
// stale state. Such a read fails if the log delivers nothing for Options.ReadTimeout.
func (s *Stream) Read(ctx context.Context, start reader.Start, limit uint64, follow bool, out reader.Out) (nova.Position, error) {
	if follow {
		return reader.Read(ctx, s.logFor(start), start, limit, true, out)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	p := &idleTimer{Out: out, timeout: s.n.o.ReadTimeout, timer: time.AfterFunc(s.n.o.ReadTimeout, func() { cancel(errReadTimeout) })}
	defer p.timer.Stop()
	next, err := readProved(ctx, s.log, s.ReadState, start, limit, p)
	if err != nil && errors.Is(context.Cause(ctx), errReadTimeout) {
		err = errReadTimeout
	}
	return next, err
}

// logFor returns the log for a read from start. A start that is counted from the tail, or seems to be beyond it, is confirmed
// by a write: a server that is cut off from its cluster reports an old tail.
func (s *Stream) logFor(start reader.Start) reader.Log {
	if !s.log.Replicated() {
		return s.log
	}
	return reader.Confirmed(s.log, start, tailOf(s.ReadState))
}

func tailOf(readState func(context.Context) (sequencer.State, error)) func(context.Context) (uint64, error) {
	return func(ctx context.Context) (uint64, error) {
		now, err := readState(ctx)
		return now.Tail.SeqNum, err
	}
}

// idleTimer is an Out whose timer runs only while the read waits for the log.
type idleTimer struct {
	reader.Out
	timeout time.Duration
	timer   *time.Timer
}

func (p *idleTimer) Take(rs reader.Records) error {
	p.timer.Stop()
	defer p.timer.Reset(p.timeout)
	return p.Out.Take(rs)
}

func (p *idleTimer) Pause() error {
	p.timer.Stop()
	defer p.timer.Reset(p.timeout)
	return p.Out.Pause()
}

// readProved reads up to a tail that readState confirmed after the read began.
func readProved(
	ctx context.Context, l reader.Log, readState func(context.Context) (sequencer.State, error), start reader.Start, limit uint64, to reader.Out,
) (next nova.Position, err error) {
	out := &countingOut{Out: to}
	proved, tail := false, nova.Position{}
	for {
		if !proved && start.Kind == reader.FromTail {
			now, err := readState(ctx)
			if err != nil {
				return next, err
			}
			proved, tail = true, now.Tail
		}
		left := limit
		if limit > 0 {
			left -= out.records
		}
		var resumed reader.Start // a stale tail must not be taken for lost records
		if start.Previous != 0 {
			resumed = start
		}
		next, err = reader.Read(ctx, reader.Confirmed(reader.AtLeast(l, tail.SeqNum), resumed, tailOf(readState)), start, left, false, out)
		outside := nova.As(err, nova.CodeOutOfRange)
		beyond := outside != nil && outside.SeqNum > outside.Tail.SeqNum
		if proved || err != nil && !beyond || limit > 0 && out.records == limit {
			return next, err
		}
		now, proof := readState(ctx)
		if proof != nil {
			return next, proof
		}
		proved, tail = true, now.Tail
		switch {
		case beyond && outside.SeqNum > tail.SeqNum:
			return next, nova.OutOfRange(outside.SeqNum, outside.First, tail)
		case !beyond && next.SeqNum >= tail.SeqNum:
			return next, nil
		case out.records > 0:
			start = reader.Start{N: next.SeqNum, Previous: next.Timestamp}
		}
	}
}

// countingOut counts records.
type countingOut struct {
	reader.Out
	records uint64
}

func (t *countingOut) Take(rs reader.Records) error {
	t.records += uint64(len(rs.Records))
	return t.Out.Take(rs)
}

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

// errSilent is a log that gave nothing to a read for too long.
var errSilent = fmt.Errorf("%w: the log gives nothing to read", nats.ErrTimeout)

// read is reader.Read. One that does not follow ends where the stream's leader has proved, after the read began, that the
// tail is: every append that was answered before it began is in it, or behind its limit. The log's own word would not do, since
// a server of its that is cut off from the others answers questions as of before. When the log gives it nothing for
// UnaryTimeout, that is unavailable.
func (s *Stream) Read(ctx context.Context, start reader.Start, limit uint64, follow bool, out reader.Out) (nova.Position, error) {
	if follow {
		return reader.Read(ctx, s.logFor(start), start, limit, true, out)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	p := &patient{Out: out, most: s.n.o.ReadTimeout, timer: time.AfterFunc(s.n.o.ReadTimeout, func() { cancel(errSilent) })}
	defer p.timer.Stop()
	next, err := readProved(ctx, s.log, s.Stands, start, limit, p)
	if err != nil && errors.Is(context.Cause(ctx), errSilent) {
		err = errSilent
	}
	return next, err
}

// logFor returns the log for a read from start. A start that is counted from the tail, or seems to be beyond it, is confirmed
// by a write: a server that is cut off from its cluster reports an old tail.
func (s *Stream) logFor(start reader.Start) reader.Log {
	if !s.log.Replicated() {
		return s.log
	}
	return reader.Confirmed(s.log, start, func(ctx context.Context) (uint64, error) {
		now, err := s.Stands(ctx)
		return now.Tail.SeqNum, err
	})
}

// patient is an Out whose timer runs while the read waits for the log.
type patient struct {
	reader.Out
	most  time.Duration
	timer *time.Timer
}

func (p *patient) Take(rs reader.Records) error {
	p.timer.Stop()
	defer p.timer.Reset(p.most)
	return p.Out.Take(rs)
}

func (p *patient) Pause() error {
	p.timer.Stop()
	defer p.timer.Reset(p.most)
	return p.Out.Pause()
}

// readProved reads up to a tail that stands has proved after the read began.
func readProved(
	ctx context.Context, l reader.Log, stands func(context.Context) (sequencer.Standing, error), start reader.Start, limit uint64, to reader.Out,
) (next nova.Position, err error) {
	out := &taken{Out: to}
	proved, tail := false, nova.Position{}
	for {
		if !proved && start.Kind == reader.FromTail {
			now, err := stands(ctx)
			if err != nil {
				return next, err
			}
			proved, tail = true, now.Tail
		}
		left := limit
		if limit > 0 {
			left -= out.records
		}
		next, err = reader.Read(ctx, reader.AtLeast(l, tail.SeqNum), start, left, false, out)
		outside := nova.As(err, nova.CodeOutOfRange)
		beyond := outside != nil && outside.SeqNum > outside.Tail.SeqNum
		if proved || err != nil && !beyond || limit > 0 && out.records == limit {
			return next, err
		}
		now, proof := stands(ctx)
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
			start = reader.Start{N: next.SeqNum}
		}
	}
}

// taken counts records.
type taken struct {
	reader.Out
	records uint64
}

func (t *taken) Take(rs reader.Records) error {
	t.records += uint64(len(rs.Records))
	return t.Out.Take(rs)
}

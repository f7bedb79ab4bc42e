package reader

import (
	"context"
	"fmt"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
)

// locate returns the log sequence of the frame in which a read starts, and the position of its first record. For a start by
// time that is the frame's first record, and the read skips older ones.
func locate(ctx context.Context, l Log, b bounds, s Start) (seq uint64, at nova.Position, err error) {
	first, tail := b.first.state, b.last.state
	want := s.N
	switch s.Kind {
	case FromTime:
		e, err := search(ctx, l, b, func(f frame.State) bool { return f.Timestamp < int64(s.N) })
		return e.seq, e.state.Position(), err
	case FromTail:
		want = tail.Next - min(s.N, tail.Next-first.Next)
	}
	if want < first.Next || want > tail.Next {
		if !s.Clamp {
			return 0, at, nova.OutOfRange(want, first.Position(), tail.Position())
		}
		want = min(max(want, first.Next), tail.Next)
	}
	switch want {
	case tail.Next:
		return b.last.seq + 1, tail.Position(), nil
	case first.Next:
		return b.first.seq, first.Position(), nil
	}
	e, err := search(ctx, l, b, func(f frame.State) bool { return f.Next <= want })
	return e.seq, nova.Position{SeqNum: want}, err
}

// FrameOf returns the log sequence of the frame that holds a record, and the number of that frame's first record.
func FrameOf(ctx context.Context, l Log, record uint64) (seq, first uint64, err error) {
	b, err := boundsOf(ctx, l)
	if err != nil {
		return 0, 0, err
	}
	switch {
	case record <= b.first.state.Next:
		return b.first.seq, b.first.state.Next, nil
	case record > b.last.state.Next:
		return 0, 0, nova.OutOfRange(record, b.first.state.Position(), b.last.state.Position())
	}
	e, err := search(ctx, l, b, func(f frame.State) bool { return f.Next <= record })
	return e.seq, e.state.Next, err
}

// search returns the last frame whose initial state satisfies before, or the first frame if none does. before must hold for
// a prefix of the log.
func search(ctx context.Context, l Log, b bounds, before func(frame.State) bool) (edge, error) {
	best, low, high := b.first, b.first.seq+1, b.last.seq
	for low <= high {
		middle := low + (high-low)/2
		stored, err := l.From(ctx, middle)
		if err != nil {
			return edge{}, err
		}
		if stored.Seq == 0 || stored.Seq > high {
			high = middle - 1 // no frame from here on
			continue
		}
		_, state, err := frame.ParseHead(stored.Payload)
		if err != nil {
			return edge{}, fmt.Errorf("%w: log sequence %d: %w", jslog.ErrDamaged, stored.Seq, err)
		}
		if before(state) {
			best, low = edge{seq: stored.Seq, state: state}, stored.Seq+1
		} else {
			high = middle - 1
		}
	}
	return best, nil
}

// FrameAt returns the log sequence of the frame with the first record at or after a time, or of the last frame if all are
// older.
func FrameAt(ctx context.Context, l Log, unixMilli int64) (uint64, error) {
	b, err := boundsOf(ctx, l)
	if err != nil {
		return 0, err
	}
	e, err := search(ctx, l, b, func(f frame.State) bool { return f.Timestamp < unixMilli })
	return e.seq, err
}

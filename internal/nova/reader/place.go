package reader

import (
	"context"
	"fmt"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/runtime/protocol"
)

// place is where a read starts.
type place struct {
	frame edge   // from which the place was derived
	seq   uint64 // the lowest log sequence to read
	next  nova.Position
}

// locate returns the place of a start. For a start by time that is the first record of a frame, and the read skips older
// ones. Inside a frame, the read checks Start.Previous when it passes that record.
func locate(ctx context.Context, l Log, b bounds, s Start) (place, error) {
	first, tail := b.first.state, b.last.state
	seen := protocol.ReadSeen{Next: s.N, First: first.Next, Tail: tail.Next}
	switch {
	case s.Kind == FromTime:
		e, err := search(ctx, l, b, func(f frame.State) bool { return f.Timestamp < int64(s.N) })
		return place{e, e.Seq, e.state.Position()}, err
	case s.Kind == FromTail:
		seen.Next = tail.Next - min(s.N, tail.Next-first.Next)
	case s.N > 0:
		seen.Previous = s.Previous
	}
	switch seen.Next {
	case tail.Next:
		seen.Found = tail.Timestamp
	case first.Next:
		seen.Found = first.Timestamp
	}
	want := min(max(seen.Next, first.Next), tail.Next)
	switch answer := protocol.ResumeRead(seen); {
	case answer == protocol.ReadChanged:
		return place{}, nova.HistoryChanged(seen.Next)
	case answer == protocol.ReadOutside && !s.Clamp:
		return place{}, nova.OutOfRange(seen.Next, first.Position(), tail.Position())
	case want == tail.Next:
		return place{b.last, b.last.Seq + 1, tail.Position()}, nil
	case want == first.Next:
		return place{b.first, b.first.Seq, first.Position()}, nil
	}
	e, err := searchRecord(ctx, l, b, want)
	return place{e, e.Seq, nova.Position{SeqNum: want, Timestamp: seen.Previous}}, err
}

// locateAfter is locate for a read that has passed on records of the frame sent. That frame is compared too, because
// records share one time while the leader's clock is behind the stream.
func locateAfter(ctx context.Context, l Log, s Start, sent jslog.Mark) (place, error) {
	var found jslog.Stored
	var err error
	if sent.Seq > 0 {
		if found, err = l.From(ctx, sent.Seq); err != nil {
			return place{}, err
		}
	}
	b, err := boundsOf(ctx, l) // afterwards, so that it covers a trim of the frame
	if err != nil {
		return place{}, err
	}
	rewritten := found.Seq > 0 && found.Mark() != sent && b.first.Seq <= sent.Seq
	if protocol.ResumeRead(protocol.ReadSeen{Rewritten: rewritten}) == protocol.ReadChanged {
		return place{}, nova.HistoryChanged(s.N)
	}
	return locate(ctx, l, b, s)
}

// FrameOf returns the log sequence of the frame that holds a record, and the number of that frame's first record.
func FrameOf(ctx context.Context, l Log, record uint64) (seq, first uint64, err error) {
	b, err := boundsOf(ctx, l)
	if err != nil {
		return 0, 0, err
	}
	switch {
	case record <= b.first.state.Next:
		return b.first.Seq, b.first.state.Next, nil
	case record > b.last.state.Next:
		return 0, 0, nova.OutOfRange(record, b.first.state.Position(), b.last.state.Position())
	}
	e, err := search(ctx, l, b, func(f frame.State) bool { return f.Next <= record })
	return e.Seq, e.state.Next, err
}

// searchRecord returns the frame that holds a record within the bounds, or an earlier one if the log has changed.
// Each probe downloads a frame, so it interpolates by record number. After a guess that does not halve the distance
// to the record it bisects, for twice as many probes each time.
func searchRecord(ctx context.Context, l Log, b bounds, want uint64) (edge, error) {
	_, above, err := frame.ParseHead(b.last.Payload)
	if err != nil || above.Next <= want {
		return edge{b.last.Stored, above}, err
	}

	// The log sequences after best, up to high, hold the records from below up to above.Next.
	best := b.first
	high := b.last.Seq - 1
	_, below := extent(best.Stored)
	distance := func() uint64 { return min(want-below+1, above.Next-want) }

	bisections := 0
	penalty := 1
	for below <= want && best.Seq < high {
		share := 0.5
		if bisections == 0 {
			share = (float64(want-below) + 0.5) / float64(above.Next-below)
		}
		probe := min(best.Seq+1+uint64(share*float64(high-best.Seq)), high)
		stored, err := l.From(ctx, probe)
		if err != nil {
			return edge{}, err
		}

		previous := distance()
		switch _, state, err := frame.ParseHead(stored.Payload); {
		case stored.Seq == 0 || stored.Seq > high:
			high = probe - 1
		case err != nil:
			return edge{}, fmt.Errorf("%w: log sequence %d: %w", jslog.ErrDamaged, stored.Seq, err)
		case state.Next > want:
			high = probe - 1
			above = state
		default:
			best = edge{stored, state}
			_, below = extent(stored)
		}

		if bisections > 0 {
			bisections--
		} else if distance() > previous/2 {
			bisections = penalty
			penalty *= 2
		}
	}
	return best, nil
}

// extent returns the number of a frame's first record, and the number after its last. It stops at damage, which is
// reported only to a read that gets there.
func extent(stored jslog.Stored) (first, end uint64) {
	var s frame.Scanner
	before, err := s.Begin(stored.Payload)
	if err != nil {
		return 0, 0
	}

	for end = before.Next; ; {
		records, err := s.Next()
		if err != nil || len(records) == 0 {
			return before.Next, end
		}
		end += uint64(len(records))
	}
}

// search returns the last frame whose initial state satisfies before, or the first frame if none does. before must hold for
// a prefix of the log.
func search(ctx context.Context, l Log, b bounds, before func(frame.State) bool) (edge, error) {
	best, low, high := b.first, b.first.Seq+1, b.last.Seq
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
			best, low = edge{Stored: stored, state: state}, stored.Seq+1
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
	return e.Seq, err
}

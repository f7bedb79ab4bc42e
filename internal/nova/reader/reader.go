// Package reader reads a stream's records from the frames of its log. It needs no leader: what is in the log is committed.
package reader

import (
	"context"
	"fmt"
	"math"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
)

// Start is the start of a read: a sequence number, an offset from the tail, or a time.
type Start struct {
	Kind StartKind
	// N is the record's number, the number of records before the tail, or milliseconds of Unix time.
	N uint64
	// Clamp moves a start that is out of range to the oldest retained record or the tail.
	Clamp bool
}

// StartKind selects the meaning of Start.N.
type StartKind uint8

const (
	FromSeq StartKind = iota
	FromTail
	FromTime
)

// Records is a run of records, the first of which has number First.
type Records struct {
	First   uint64
	Records []nova.Record
}

// Out receives the records of a read. An error ends the read.
type Out interface {
	// Take receives up to 1,000 records in order. They and their bytes are valid only during the call. A call without
	// records means that a following read has reached the tail.
	Take(Records) error
	// Pause is called before the read blocks on the log.
	Pause() error
}

// Each adapts a function to Out.
type Each func(Records) error

// Take calls the function.
func (f Each) Take(r Records) error { return f(r) }

// Pause does nothing.
func (Each) Pause() error { return nil }

// Log is the part of *jslog.Log that a reader uses.
type Log interface {
	Last(ctx context.Context) (jslog.Stored, error)
	From(ctx context.Context, seq uint64) (jslog.Stored, error)
	Frames(ctx context.Context, seq uint64) (*jslog.Frames, error)
	Begun(ctx context.Context) (bool, error)
}

// Bounds returns the position of the oldest retained record, and the tail.
func Bounds(ctx context.Context, l Log) (first, tail nova.Position, err error) {
	b, err := boundsOf(ctx, l)
	return b.first.state.Position(), b.last.state.Position(), err
}

// edge is a frame's log sequence with the state before or after it.
type edge struct {
	seq   uint64 // of the log
	state frame.State
}

// bounds holds the states before the log's first frame and after its last.
type bounds struct{ first, last edge }

func boundsOf(ctx context.Context, l Log) (b bounds, err error) {
	first, err := l.From(ctx, 1)
	if err != nil {
		return b, err
	}
	last, err := l.Last(ctx)
	if err != nil {
		return b, err
	}
	if first.Seq == 0 || last.Seq == 0 {
		begun, err := l.Begun(ctx)
		switch {
		case err != nil:
			return b, err
		case !begun:
			return b, jslog.ErrNewborn
		}
		return b, fmt.Errorf("%w: it has no frame", jslog.ErrDamaged)
	}
	b.first.seq = first.Seq
	if _, b.first.state, err = frame.ParseHead(first.Payload); err != nil {
		return b, fmt.Errorf("frame at log sequence %d: %w", first.Seq, err)
	}
	f, err := frame.Parse(last.Payload)
	if err != nil {
		return b, fmt.Errorf("frame at log sequence %d: %w", last.Seq, err)
	}
	b.last = edge{seq: last.Seq, state: f.After()}
	return b, nil
}

// Read passes the records from start to out, and returns the position of the next one. Without follow it ends at the tail
// that the log reported when it began. With follow it signals that tail to out and continues until ctx is done. A limit of 0
// means no limit.
func Read(ctx context.Context, l Log, start Start, limit uint64, follow bool, out Out) (next nova.Position, err error) {
	b, err := boundsOf(ctx, l)
	if err != nil {
		return next, err
	}
	at, next, err := locate(ctx, l, b, start)
	if err != nil {
		return next, err
	}
	if limit == 0 {
		limit = math.MaxUint64
	}
	r := run{next: next, left: limit, tail: b.last.state.Next, follow: follow, out: out}
	if start.Kind == FromTime {
		r.since = int64(min(start.N, math.MaxInt64))
	}
	if next.SeqNum >= r.tail {
		if err := r.atTail(); err != nil || !follow {
			return r.next, err
		}
	}
	frames, err := l.Frames(ctx, at)
	if err != nil {
		return r.next, err
	}
	defer frames.Close()
	for !r.done() {
		stored, err := r.wait(ctx, frames)
		if err != nil {
			return r.next, err
		}
		if err := r.frame(stored); err != nil {
			return r.next, err
		}
	}
	return r.next, nil
}

// wait returns the next frame. It calls Pause before it blocks.
func (r *run) wait(ctx context.Context, frames *jslog.Frames) (jslog.Stored, error) {
	stored, ok, err := frames.Ready(ctx)
	if err != nil || ok {
		return stored, err
	}
	if err := r.out.Pause(); err != nil {
		return stored, err
	}
	return frames.Next(ctx)
}

// run is the state of one read.
type run struct {
	next     nova.Position
	left     uint64
	tail     uint64
	follow   bool
	reported bool  // that the tail was reached
	since    int64 // records before this time are left out; 0 is none
	out      Out
	frames   frame.Scanner
}

func (r *run) done() bool { return r.left == 0 || !r.follow && r.next.SeqNum >= r.tail }

func (r *run) atTail() error {
	if r.reported || !r.follow {
		return nil
	}
	r.reported = true
	return r.out.Take(Records{First: r.next.SeqNum})
}

// frame delivers the requested records of one frame.
func (r *run) frame(stored jslog.Stored) error {
	before, err := r.frames.Begin(stored.Payload)
	switch {
	case err != nil:
		return damaged(stored, err)
	case before.Next > r.next.SeqNum:
		return r.gap(stored)
	}
	for seq := before.Next; ; {
		records, err := r.frames.Next()
		switch {
		case err != nil:
			return damaged(stored, err)
		case len(records) == 0 && r.next.SeqNum >= r.tail:
			return r.atTail()
		case len(records) == 0:
			return nil
		}
		if err := r.batch(seq, records); err != nil || r.done() {
			return err
		}
		seq += uint64(len(records))
	}
}

func damaged(stored jslog.Stored, err error) error {
	return fmt.Errorf("frame at log sequence %d: %w", stored.Seq, err)
}

// gap returns the error for a frame that does not continue the previous one, because records were removed in between.
func (r *run) gap(stored jslog.Stored) error {
	f, err := frame.Parse(stored.Payload)
	if err != nil {
		return damaged(stored, err)
	}
	return nova.OutOfRange(r.next.SeqNum, f.State.Position(), f.After().Position())
}

// batch delivers records numbered from seq, skipping those before the start.
func (r *run) batch(seq uint64, records []nova.Record) error {
	skip := min(r.next.SeqNum-seq, uint64(len(records)))
	records = records[skip:]
	for r.since > 0 && len(records) > 0 && records[0].Timestamp < r.since {
		records = records[1:]
		r.next.SeqNum++
	}
	if uint64(len(records)) > r.left {
		records = records[:r.left]
	}
	if !r.follow && r.next.SeqNum+uint64(len(records)) > r.tail {
		records = records[:r.tail-r.next.SeqNum]
	}
	if len(records) == 0 {
		return nil
	}
	r.since = 0
	if err := r.out.Take(Records{First: r.next.SeqNum, Records: records}); err != nil {
		return err
	}
	r.left -= uint64(len(records))
	r.next.SeqNum += uint64(len(records))
	r.next.Timestamp = records[len(records)-1].Timestamp
	return nil
}

// Package reader reads a stream's records from the frames of its log. It needs no leader: what is in the log is committed.
package reader

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/protocol"
)

// Start is the start of a read: a sequence number, an offset from the tail, or a time.
type Start struct {
	Kind StartKind
	// N is the record's number, the number of records before the tail, or milliseconds of Unix time.
	N uint64
	// Clamp moves a start that is out of range to the oldest retained record or the tail.
	Clamp bool
	// Previous, with FromSeq, is the time that the record before N must have, or 0.
	Previous int64
	// Heartbeats makes a following read signal to its Out that the log responds.
	Heartbeats bool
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
	// Previous, if there are no records, is the time of the one before First, or 0.
	Previous int64
}

// Out receives the records of a read. An error ends the read.
type Out interface {
	// Take receives up to 1,000 records in order. They and their bytes are valid only during the call. A call without
	// records means that a following read has reached the tail, or is a heartbeat.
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
	FramesFor(ctx context.Context, seq uint64, e jslog.Estimate) (*jslog.Frames, error)
	CheckEmptied(ctx context.Context) error
}

// Bounds returns the position of the oldest retained record, and the tail.
func Bounds(ctx context.Context, l Log) (first, tail nova.Position, err error) {
	b, err := boundsOf(ctx, l)
	return b.first.state.Position(), b.last.state.Position(), err
}

// edge is a frame with the state before or after it.
type edge struct {
	jslog.Stored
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
		if err := l.CheckEmptied(ctx); err != nil {
			return b, err
		}
		return b, jslog.ErrNewborn
	}
	b.first.Stored = first
	if _, b.first.state, err = frame.ParseHead(first.Payload); err != nil {
		return b, fmt.Errorf("frame at log sequence %d: %w", first.Seq, err)
	}
	f, err := frame.Parse(last.Payload)
	if err != nil {
		return b, fmt.Errorf("frame at log sequence %d: %w", last.Seq, err)
	}
	b.last = edge{Stored: last, state: f.After()}
	return b, nil
}

// Read passes the records from start to out, and returns the position of the next one. Without follow it ends at the tail
// that the log reported when it began. With follow it signals that tail to out and continues until ctx is done. A limit of 0
// means no limit. If the log loses a record that the read has passed, it fails with nova.CodeHistoryChanged.
func Read(ctx context.Context, l Log, start Start, limit uint64, follow bool, out Out) (next nova.Position, err error) {
	b, err := boundsOf(ctx, l)
	if err != nil {
		return next, err
	}
	at, err := locate(ctx, l, b, start)
	if err != nil {
		return next, err
	}
	if limit == 0 {
		limit = math.MaxUint64
	}
	r := run{left: limit, tail: b.last.state.Next, follow: follow, heartbeats: follow && start.Heartbeats, clamp: start.Clamp, out: out}
	r.paged = limit <= maxPage
	if start.Kind == FromTime {
		r.since = int64(min(start.N, math.MaxInt64))
	}
	for {
		if err := r.from(ctx, l, at); !errors.Is(err, jslog.ErrFrameGone) {
			return r.next, err
		}
		if at, err = r.relocate(ctx, l); err != nil {
			return r.next, err
		}
	}
}

// from reads from a place until the read is done.
func (r *run) from(ctx context.Context, l Log, at place) error {
	if r.next, r.scanned = at.next, at.frame.state.Next; r.next.SeqNum >= r.tail {
		if err := r.atTail(); err != nil || !r.follow {
			return err
		}
	}

	p, err := r.planPage(ctx, l, at)
	if err != nil {
		return err
	}
	for _, stored := range p.frames {
		if err := r.frame(stored); err != nil || r.done() {
			return err
		}
		at.frame.Stored = stored
		at.seq = stored.Seq + 1
	}

	frames, err := p.consume(ctx, l, at.seq)
	if err != nil {
		return err
	}
	defer frames.Close()
	if r.heartbeats {
		frames.Alive = r.heartbeat
	}
	if r.follow {
		err = frames.RestOn(ctx, at.frame.Mark())
	}
	for err == nil && !r.done() {
		var stored jslog.Stored
		if stored, err = r.wait(ctx, frames); err == nil {
			err = r.frame(stored)
		}
	}
	if g, ok := errors.AsType[*gapError](err); ok {
		return g.outOfRange(ctx, l)
	}
	return err
}

// relocate finds the read's position again by its records, after its last frame was trimmed or lost. It waits for a log that
// does not respond: a client that had to reconnect might not compare anything.
func (r *run) relocate(ctx context.Context, l Log) (place, error) {
	start := Start{N: r.next.SeqNum, Previous: r.next.Timestamp, Clamp: r.clamp}
	if c, ok := l.(confirmed); ok {
		l = Confirmed(c.Log, start, c.prove)
	}
	for pause := 10 * time.Millisecond; ; pause = min(2*pause, 2*time.Second) {
		if backoff.Sleep(ctx, pause) != nil {
			return place{}, ctx.Err()
		}
		at, err := locateAfter(ctx, l, start, r.sent)
		if !jslog.Temporary(err) && nova.As(err, nova.CodeUnavailable) == nil {
			return at, err
		}
	}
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
	next       nova.Position // with the time of the record before, or 0 if that is unknown
	scanned    uint64        // the number after the last frame's records
	sent       jslog.Mark    // of the frame with the last record that out has taken
	left       uint64
	tail       uint64
	follow     bool
	paged      bool // the limit is at most maxPage
	heartbeats bool
	clamp      bool  // until the first record
	reported   bool  // that the tail was reached
	since      int64 // records before this time are left out; 0 is none
	out        Out
	frames     frame.Scanner
}

func (r *run) done() bool { return r.left == 0 || !r.follow && r.next.SeqNum >= r.tail }

func (r *run) atTail() error {
	if r.reported || !r.follow {
		return nil
	}
	r.reported = true
	return r.signal()
}

func (r *run) signal() error {
	return r.out.Take(Records{First: r.next.SeqNum, Previous: r.next.Timestamp})
}

func (r *run) heartbeat() error {
	if err := r.signal(); err != nil {
		return err
	}
	return r.out.Pause()
}

// frame delivers the requested records of one frame.
func (r *run) frame(stored jslog.Stored) error {
	before, err := r.frames.Begin(stored.Payload)
	switch {
	case err != nil:
		return damaged(stored, err)
	case before.Next > r.next.SeqNum:
		return r.gap(stored)
	case before.Next < r.scanned:
		return nova.HistoryChanged(r.next.SeqNum)
	}
	r.scanned = before.Next
	if err := r.passed(before.Position()); err != nil {
		return err
	}
	for left := r.left; ; {
		records, err := r.frames.Next()
		switch {
		case err != nil:
			return damaged(stored, err)
		case len(records) == 0 && r.heartbeats && r.reported && r.left == left:
			return r.signal() // the log sends no heartbeats while it sends frames
		case len(records) == 0 && r.next.SeqNum >= r.tail:
			return r.atTail()
		case len(records) == 0:
			return nil
		}
		if err := r.batch(r.scanned, records); err != nil || r.done() {
			return err
		}
		r.scanned += uint64(len(records))
		if r.left < left {
			r.sent, r.clamp = stored.Mark(), false
		}
	}
}

// passed compares a position of the log with that of the read, if they have the same number.
func (r *run) passed(at nova.Position) error {
	if at.SeqNum != r.next.SeqNum {
		return nil
	}
	seen := protocol.ReadSeen{Next: at.SeqNum, Tail: at.SeqNum, Previous: r.next.Timestamp, Found: at.Timestamp}
	if protocol.ResumeRead(seen) == protocol.ReadChanged {
		return nova.HistoryChanged(at.SeqNum)
	}
	r.next = at
	return nil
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
	return &gapError{next: r.next.SeqNum, before: f.State.Position(), after: f.After().Position()}
}

// gapError holds the next record of a read, and the positions around the later frame that the read got instead.
type gapError struct {
	next          uint64
	before, after nova.Position
}

func (g *gapError) Error() string {
	return fmt.Sprintf("records %d to %d were removed", g.next, g.before.SeqNum-1)
}

// outOfRange returns the error for the reader. It asks the log for its bounds, because more frames may follow.
func (g *gapError) outOfRange(ctx context.Context, l Log) error {
	first, tail, err := Bounds(ctx, AtLeast(l, g.after.SeqNum))
	if err != nil {
		return err
	}
	if first.SeqNum < g.before.SeqNum {
		first = g.before
	}
	return nova.OutOfRange(g.next, first, tail)
}

// batch delivers records numbered from seq, skipping those before the start.
func (r *run) batch(seq uint64, records []nova.Record) error {
	skip := min(r.next.SeqNum-seq, uint64(len(records)))
	if skip > 0 {
		if err := r.passed(nova.Position{SeqNum: seq + skip, Timestamp: records[skip-1].Timestamp}); err != nil {
			return err
		}
	}
	records = records[skip:]
	for r.since > 0 && len(records) > 0 && records[0].Timestamp < r.since {
		r.next = nova.Position{SeqNum: r.next.SeqNum + 1, Timestamp: records[0].Timestamp}
		records = records[1:]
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

package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"connectrpc.com/connect"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
	"github.com/typedfold/fold/internal/sys/backoff"
)

// SequencedRecord is a record read from a stream. The caller may keep it, which pins up to 32 KiB shared with other records.
type SequencedRecord struct {
	Record
	SeqNum uint64
	// Timestamp is in Unix milliseconds. It never decreases within a stream.
	Timestamp int64
}

// ReadOptions selects the records of a read. The zero value reads from record 0 to the tail. If Trim or retention has
// removed record 0, that fails with a [*RangeError] unless Clamp is set.
type ReadOptions struct {
	// SeqNum is the first record, unless TailOffset or Since is set.
	SeqNum uint64
	// PreviousTimestamp, unless it is 0, is the Timestamp of the record before SeqNum. If the stream has lost that
	// record, the read fails with [ErrHistoryChanged]. To resume after the record rec, set SeqNum to rec.SeqNum+1 and
	// PreviousTimestamp to rec.Timestamp. It can't be combined with TailOffset or Since.
	PreviousTimestamp int64
	// TailOffset starts this many records before the tail, or at the oldest retained record if there are fewer. Since starts
	// at the first record at or after that time.
	TailOffset *uint64
	Since      time.Time
	// Limit is the maximum number of records; 0 means no limit.
	Limit uint64
	// Follow waits for new records at the tail.
	Follow bool
	// Retrying, if set, is called before each backoff after a failed or lost connection. It runs on the goroutine that
	// ranges over the read.
	Retrying func(err error, pause time.Duration)
	// Clamp moves a start that is out of range to the oldest retained record or the tail, instead of failing with a
	// [*RangeError].
	Clamp bool
}

// Read returns an iterator over the stream's records, in order and without gaps. After a lost connection it resumes at the
// next record, until ctx is done. If the stream has lost a record that the read has returned, it fails with
// [ErrHistoryChanged]. An error ends the iteration.
//
// With Follow, the server passes on the log's heartbeats. A connection that is silent for nine seconds counts as lost.
//
// Without Follow, the read ends at a tail that the stream's leader confirmed after the read began. So, up to Limit, it
// includes everything appended before the call. An append that ended with [ErrOutcomeUnknown] can still follow.
func (c *Client) Read(ctx context.Context, addr string, o ReadOptions) iter.Seq2[SequencedRecord, error] {
	return func(yield func(SequencedRecord, error) bool) {
		if o.PreviousTimestamp != 0 && (o.TailOffset != nil || !o.Since.IsZero()) {
			yield(SequencedRecord{}, fmt.Errorf("read %s: %w", addr, invalid(errPreviousWithoutSeqNum)))
			return
		}
		r := &readState{c: c, addr: addr, o: o, previous: o.PreviousTimestamp, clamp: o.Clamp, yield: yield}
		for attempt := 0; ; attempt++ {
			got := r.count
			err := r.once(ctx)
			if r.stopped || err == nil {
				return
			}
			if r.count > got {
				attempt = 0
			}
			if ctx.Err() != nil {
				yield(SequencedRecord{}, ctx.Err())
				return
			}
			if !resumable(err) {
				yield(SequencedRecord{}, fmt.Errorf("read %s: %w", addr, readError(err)))
				return
			}
			pause := retryPause(attempt, maxReadPause)
			if o.Retrying != nil {
				o.Retrying(readError(err), pause)
			}
			if backoff.Sleep(ctx, pause) != nil {
				yield(SequencedRecord{}, fmt.Errorf("read %s: %w: %w", addr, ctx.Err(), readError(err)))
				return
			}
		}
	}
}

var errPreviousWithoutSeqNum = errors.New("a read with PreviousTimestamp starts at SeqNum, not at TailOffset or Since")

// slowestAttempt is the attempt from which pauses grow no more.
const slowestAttempt = 12

// maxReadPause limits the backoff of a read.
const maxReadPause = 5 * time.Second

// retryPause returns the pause before retry number attempt, counted from 0.
func retryPause(attempt int, most time.Duration) time.Duration {
	return backoff.Shorten(backoff.Double(10*time.Millisecond, min(attempt, slowestAttempt), most))
}

// readState is the state of one Read. Once it has a record or has reached the tail, it resumes by sequence number. A read from
// a time needs a record for that, since the records after the tail may still be too old.
type readState struct {
	c        *Client
	addr     string
	o        ReadOptions // Limit and SeqNum advance with each record
	begun    bool        // resume at SeqNum, ignoring TailOffset and Since
	previous int64       // the time of the record before SeqNum, or 0
	clamp    bool        // the next record may be a later one
	yield    func(SequencedRecord, error) bool
	count    uint64
	stopped  bool
}

var errGap = errors.New("the server skipped records")

// once reads over one connection until the read is complete or fails.
func (r *readState) once(ctx context.Context) (err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if r.o.Follow {
		ctx = context.WithValue(ctx, silenceKey{}, cancel)
	}
	defer func() {
		if err != nil && errors.Is(context.Cause(ctx), errSilent) {
			err = connect.NewError(connect.CodeUnavailable, errSilent)
		}
	}()
	stream, err := r.c.reads.CallServerStream(ctx, connect.NewRequest(r.request()))
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }()
	for stream.Receive() {
		count, gap := r.count, error(nil)
		next, err := stream.Msg().each(func(rec SequencedRecord) bool {
			gap = r.take(rec)
			return gap == nil && !r.stopped
		})
		if err = cmp.Or(err, gap); err != nil || r.stopped {
			return err
		}
		if r.count == count && !r.waitsForTime() {
			r.begun, r.o.SeqNum, r.previous = true, next, stream.Msg().previous
		}
	}
	return stream.Err()
}

func (r *readState) request() *novav1.ReadRequest {
	q := &novav1.ReadRequest{Addr: r.addr, Limit: r.o.Limit, Follow: r.o.Follow, Clamp: r.clamp, Brief: true, Heartbeats: r.o.Follow}
	switch {
	case !r.begun && r.o.TailOffset != nil:
		q.Start = &novav1.ReadRequest_TailOffset{TailOffset: *r.o.TailOffset}
	case r.waitsForTime():
		q.Start = &novav1.ReadRequest_Timestamp{Timestamp: r.o.Since.UnixMilli()}
	default:
		q.Start, q.PreviousTimestamp = &novav1.ReadRequest_SeqNum{SeqNum: r.o.SeqNum}, r.previous
	}
	return q
}

// waitsForTime reports whether the start of the read is still given by Since.
func (r *readState) waitsForTime() bool {
	return !r.begun && r.o.TailOffset == nil && !r.o.Since.IsZero()
}

// nextIsKnown reports whether the number of the next record is known.
func (r *readState) nextIsKnown() bool {
	return !r.clamp && (r.begun || r.o.TailOffset == nil && r.o.Since.IsZero())
}

// take yields a record and advances the resume position.
func (r *readState) take(rec SequencedRecord) error {
	if rec.SeqNum != r.o.SeqNum && r.nextIsKnown() {
		return fmt.Errorf("%w: expected %d, got %d", errGap, r.o.SeqNum, rec.SeqNum)
	}
	r.begun, r.clamp, r.o.SeqNum = true, false, rec.SeqNum+1 // from here on, a record that is missing is an error
	r.previous = rec.Timestamp
	r.count++
	if r.o.Limit > 0 {
		if r.o.Limit--; r.o.Limit == 0 {
			r.stopped = true // a Limit of 0 would mean no limit
		}
	}
	if !r.yield(rec, nil) {
		r.stopped = true
	}
	return nil
}

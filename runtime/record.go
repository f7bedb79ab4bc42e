package fold

import (
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/projection"
	"github.com/typedfold/fold/runtime/store"
)

// Record is one record of a stream.
type Record[E proto.Message] struct {
	// Value is the decoded body. In a projection's apply it is valid until that returns.
	Value E
	// SeqNum is the record's number, from 0. The rows that it writes get revision SeqNum+1.
	SeqNum uint64
	// Time is the server's time of the append, in UTC. It is the same on every node. When [Decide] tries a record that is
	// not appended yet, it is a guess.
	Time time.Time

	headers string
}

// Header returns the first value of the named header, or false if there is none.
func (r Record[E]) Header(name string) (string, bool) { return projection.Header(r.headers, name) }

// RecordOf returns the record for an entry of a [StreamLog]. It is for package foldstream.
func RecordOf[E proto.Message](e *RawEntry, value E) Record[E] {
	return Record[E]{Value: value, SeqNum: e.Version.Seq() - 1, Time: e.Time().UTC(), headers: e.Key}
}

// RejectRecord returns the error with which apply refuses its record. The record's writes are undone. It is then set
// aside as a Rejection with code Hook and reason err, or stops the projection if the stream has ON_REJECT_HALT. The error
// may be wrapped.
func RejectRecord(err error) error { return &rejectedRecord{Rejection{Code: Hook, Err: err}} }

type rejectedRecord struct{ Rejection }

// ApplyError reports the record at which a projection's apply failed or panicked, or that was rejected under
// ON_REJECT_HALT. In that case Err is a [*Rejection]. [Decide] returns one for a record that it has therefore not appended.
type ApplyError struct {
	Stream string
	SeqNum uint64
	// Panicked is true if Err holds a panic's value and stack.
	Panicked bool
	Err      error

	final bool // a retry would not help
	tried bool // by Decide, so the record is not in the stream
}

func (e *ApplyError) Error() string {
	return fmt.Sprintf("apply record %d of %s: %v", e.SeqNum, e.Stream, e.Err)
}

func (e *ApplyError) Unwrap() error { return e.Err }

// Hint returns advice for the operator.
func (e *ApplyError) Hint() string {
	if e.tried {
		return "the record was not appended, and the projection goes on; check the request before deciding, or correct apply"
	}
	return "reads still serve the rows up to the cursor; correct apply and restart; " +
		"to set the record aside, return fold.RejectRecord, in a stream without ON_REJECT_HALT"
}

func isFinal(err error) bool {
	e, ok := errors.AsType[*ApplyError](err)
	return ok && e.final || isFatal(err) || errors.Is(err, store.ErrPoisoned) || errors.Is(err, store.ErrClosed)
}

// RebuildError stops a projection whose rows can't go on with the stream and can't be rebuilt. It matches
// [ErrRepairRefused] and its cause: [ErrCursorExpired] for a trimmed stream without a usable artifact, [ErrLogReplaced],
// [ErrLogRewound], or an [*ApplyError]. Its fields are:
//
//	Stream, Version string
//	First, Tail     uint64 // the numbers of the stream's oldest record and of its next
//	Err             error  // the cause
//
// *RebuildError has the methods Error, Hint and Unwrap.
type RebuildError = projection.RebuildError

// Package projection holds the untyped machinery of projections. Package runtime adds the tables and the handler, and
// package follower runs it all.
//
//	source.go    a stream as the follower's kv.Watcher
//	rows.go      the rows that apply reads and writes before their commit
//	decide.go    conditional appends, which concurrent decisions share
//	area.go      a second set of rows in the same store
//	rebuild.go   the follower's repair: rebuild in an area, then take over
//	origin.go    what a store records of the releases that computed its rows
//	release.go   whether this release would compute the same
//
// The revision of a record is its number plus one. So a cursor is the number of records applied, which is also the number
// that the next append must match.
package projection

import (
	"context"
	"encoding/binary"
	"fmt"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// DecisionHeader names the header that holds the ID of a batch of decisions, in its first record.
const DecisionHeader = "fold-decision"

// Unavailable marks an error of a Log as one that may pass.
func Unavailable(err error) error { return unavailable{err} }

type unavailable struct{ error }

func (e unavailable) Unwrap() error { return e.error }

// Trimmed is returned by a read that needs a trimmed record. It matches kv.ErrCursorExpired.
type Trimmed struct {
	// Last is the newest record that was trimmed.
	Last kv.Sample
	Err  error
}

func (e *Trimmed) Error() string   { return fmt.Sprintf("%v: %v", kv.ErrCursorExpired, e.Err) }
func (e *Trimmed) Unwrap() []error { return []error{kv.ErrCursorExpired, e.Err} }

// Lost is the error of a read whose stream has lost a record that it has delivered. It matches kv.ErrLogRewound.
type Lost struct{ Err error }

func (e *Lost) Error() string   { return fmt.Sprintf("%v: %v", kv.ErrLogRewound, e.Err) }
func (e *Lost) Unwrap() []error { return []error{kv.ErrLogRewound, e.Err} }

// Log is a stream. Package foldstream implements it.
type Log interface {
	// Name returns the stream's address.
	Name() string
	// Codec returns the codec of its records, or an error if the stream is not set up correctly.
	Codec() (*rowcodec.Stream, error)
	// Info returns its creation time and its bounds as revisions. A quorum has confirmed Last.
	Info(ctx context.Context) (kv.LogInfo, error)
	// Tail returns the number of the next record, which reflects every append that returned before the call.
	Tail(ctx context.Context) (uint64, error)
	// Read calls f with each record after a revision, until an error. Without follow it reads one record, or none if the
	// confirmed tail is at after. An update's Key holds the headers (AppendHeader), and f may keep its bytes. Read does not
	// reconnect, since the stream may be another by then. Its errors include *Trimmed and *Lost.
	Read(ctx context.Context, after uint64, follow bool, f func(kv.Update)) error
	// Append appends the bodies as one batch if the tail is match. After a miss it returns the tail.
	Append(ctx context.Context, match uint64, id string, bodies [][]byte) (_ protocol.DecideAnswer, tail uint64, _ error)
	// Close frees what Append keeps open.
	Close()
}

// AppendHeader appends a header to the packed headers of a record. They begin with a zero byte, so they are never a
// reserved key.
func AppendHeader(packed []byte, name string, value []byte) []byte {
	packed = append(binary.BigEndian.AppendUint32(packed, uint32(len(name))), name...)
	return append(binary.BigEndian.AppendUint32(packed, uint32(len(value))), value...)
}

// Header returns the first value of a name in packed headers.
func Header(packed, name string) (string, bool) {
	next := func() (s string) {
		end := 4 + binary.BigEndian.Uint32([]byte(packed[:4]))
		s, packed = packed[4:end], packed[end:]
		return s
	}
	for packed != "" {
		if n, value := next(), next(); n == name {
			return value, true
		}
	}
	return "", false
}

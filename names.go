package fold

import (
	"time"

	"google.golang.org/protobuf/proto"

	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// The types of package runtime that most programs name.
type (
	// Snapshot is a read view of all tables at one revision. Close it before the DB.
	Snapshot = runtime.Snapshot
	// Batch writes several rows atomically.
	Batch = runtime.Batch
	// Rejection says why a value was refused.
	Rejection = runtime.Rejection
	// WrittenError reports a write that is in the bucket, but that this node does not read.
	WrittenError = runtime.WrittenError
)

// The types for which generated code has names of its own.
type (
	// Schema lists the tables of a bucket for [Open]. It is generated, and named after the bucket: Edge for "edge".
	Schema[T any] = runtime.Schema[T]
	// Desc names a table in an option. It is generated, such as RouteDesc.
	Desc[K Key, V proto.Message] = runtime.Desc[K, V]
	// Key is any generated key, such as RouteKey.
	Key = runtime.Key
	// Rows yields the rows of a table. Its generated name is like RouteRows.
	Rows[K Key, V proto.Message] = runtime.Rows[K, V]
	// Event is a change of one row. Its generated name is like RouteEvent.
	Event[K Key, V proto.Message] = runtime.Event[K, V]
	// Rev is the revision of one row. Its generated name is like RouteRev.
	Rev[K Key] = runtime.Rev[K]
)

// OpPut is the Op of an event that has a value.
const OpPut = runtime.OpPut

// ErrConflict matches the error of a Create whose row exists, and of an Update whose row has changed.
var ErrConflict = kv.ErrConflict

// Hint returns advice for the operator about err, or "".
func Hint(err error) string { return runtime.Hint(err) }

// Reject returns the error with which an apply hook refuses the value of one event, and lets the node go on.
func Reject[K Key, V proto.Message](e Event[K, V], why error) error {
	return runtime.Reject(e, why)
}

// RejectRecord returns the error with which a projection's apply refuses its record, and lets the node go on.
func RejectRecord(why error) error { return runtime.RejectRecord(why) }

// Limit stops a listing after n rows. If n is less than 1 there is no limit, so Limit(0) yields every row.
func Limit(n int) ReadOption { return runtime.Limit(n) }

// WithTTL has the server remove each written value after d; see [DB.With].
func WithTTL(d time.Duration) WriterOption { return runtime.WithTTL(d) }

// NewRev returns a revision of key for Update, such as the Revision of a [Rejection].
func NewRev[K Key](key K, revision uint64) Rev[K] {
	return runtime.NewRev(key, revision)
}

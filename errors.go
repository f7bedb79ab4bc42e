package fold

import (
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/node/storedir"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// ErrOutcomeUnknown matches the error of a write that may be stored, as after a timeout. It can still be stored later,
// so a read that does not find it proves nothing. docs/guides/writers.md says how to retry each kind of write.
var ErrOutcomeUnknown = runtime.ErrOutcomeUnknown

// ErrNotWritten matches the error of a write that failed before it could be stored, as in an outage or in a full bucket. It is
// safe to repeat. A write that is itself refused has an error of its own, such as [ErrConflict] or a [*Rejection].
var ErrNotWritten = runtime.ErrNotWritten

// ConflictError is the [ErrConflict] of a write at a revision.
//
//	Key      string  // the NATS key
//	Expected Version // what the write required
//	Current  Version // what the bucket has
//	Gone     bool    // true if the row has been deleted or has expired, and false if it has changed
type ConflictError = runtime.ConflictError

// RevError reports a write at a revision that is zero or belongs to another row. Nothing was sent.
//
//	Table string
//	Key   K      // of the row to write
//	At    Rev[K] // the revision that was given
type RevError[K Key] = runtime.RevError[K]

// ErrNoChoice matches the error of [Open] for the first node of a table that has not said what the bucket's max age or
// size limit means for its rows. Set on_age_out on the table, or pass [KeepEvictedRows]. Any other node of such a table
// keeps the rows, and reports a problem.
var ErrNoChoice = kept.ErrNoChoice

// ErrStopped matches the error of a call that waits on a DB which has stopped or is closed.
var ErrStopped = runtime.ErrStopped

// ErrInHook matches the error of a call that would wait for the hook from which it is made.
var ErrInHook = runtime.ErrInHook

// ErrInTransaction matches the error of a read other than GetIn, or of a write outside the batch, that has the context
// of a running function of [DB.Transact].
var ErrInTransaction = runtime.ErrInTransaction

// ErrUnknownEvent matches the error of a projection's Decide if the node's schema lacks the event of some record.
var ErrUnknownEvent = runtime.ErrUnknownEvent

// ErrNotCovered matches the error of a table's Log or Revert if the journal does not reach back to the requested time.
var ErrNotCovered = runtime.ErrNotCovered

// ErrRevertIncomplete matches the error of a Revert that has restored only some of the selected rows.
var ErrRevertIncomplete = runtime.ErrRevertIncomplete

// ErrOnlyCopy means that a damaged store was left in place, because its rows may exist nowhere else. The error says why, and
// also matches store.ErrCorrupt.
var ErrOnlyCopy = storedir.ErrOnlyCopy

// ErrPageToken matches the error of a listing whose [Page] has a token that is damaged, or is from another listing.
var ErrPageToken = runtime.ErrPageToken

// NotUniqueError reports that several rows have one value in a unique index.
//
//	Table string
//	Index string
//	Keys  []string // the NATS keys of the first rows
//	More  bool     // true if there are others
type NotUniqueError = runtime.NotUniqueError

// SchemaError reports a change of the schema to which Open can't migrate the store.
//
//	Table   string
//	Stored  string         // the store's schema
//	Now     string         // the program's schema
//	Diff    string         // the changed lines, each with its reason
//	Verdict schema.Verdict // the same changes as data
type SchemaError = runtime.SchemaError

// ErrConflict matches the error of a Create whose row exists, and of an Update whose row has changed.
var ErrConflict = kv.ErrConflict

// Hint returns advice for the operator about err, or "".
func Hint(err error) string { return runtime.Hint(err) }

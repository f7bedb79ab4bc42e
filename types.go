package fold

import (
	"google.golang.org/protobuf/proto"

	runtime "github.com/typedfold/fold/runtime"
)

// The types of package runtime that most programs name.
type (
	// Snapshot is a read view of all tables at one revision. Close it before the DB.
	//
	//	Cursor() Cursor                             // its Revision method returns the revision
	//	Digest(ctx context.Context) (Digest, error) // reads all rows, to compare them with another node's
	//	Raw() store.Getter                          // the records, for tools without generated code
	//	Close() error
	//
	// [DB.Snapshot] returns one. Read its rows through [DB.At].
	Snapshot = runtime.Snapshot

	// Batch writes several rows atomically.
	//
	//	Commit(ctx context.Context) (err error) // sends the writes, or none if one is invalid
	//	Len() int                               // the number of writes
	//	Match(tail Revision)                    // has Commit fail unless tail is the bucket's last revision
	//	Revision() Revision                     // that of the last write, after Commit
	//
	// [DB.NewBatch] returns one. Add writes with a table's PutIn, CreateIn, UpdateIn and DeleteIn.
	// A batch is for one goroutine and one Commit. For its errors, see [runtime.Batch.Commit].
	Batch = runtime.Batch

	// Rejection says why a value was refused.
	//
	//	Code     RejectCode // the kind of fault
	//	Table    string
	//	Key      string     // the NATS key
	//	Field    string     // the key variable or field at fault
	//	Revision uint64
	//	Err      error      // the cause, such as the error that was given to Reject
	//
	//	Detail() string // the text of Err, as one line
	//
	// A *Rejection is an error. Fields that don't apply are empty.
	Rejection = runtime.Rejection

	// WrittenError reports a write that is in the bucket, but that this node does not read.
	//
	//	Revision Seq   // that of the write
	//	Err      error // the *Rejection of the value, or why the wait ended
	WrittenError = runtime.WrittenError
)

// The types for which generated code has names of its own.
type (
	// Schema lists the tables of a bucket for [Open]. It is generated, and named after the bucket: Edge for "edge".
	//
	//	Bucket() string   // the name of the bucket
	//	Bind(b *Binder) T // returns the tables; Open calls it
	Schema[T any] = runtime.Schema[T]

	// Desc names a table in an option. It is generated, such as RouteDesc.
	//
	//	Parse(e RawEntry) (Event[K, V], *Rejection) // decodes an entry of the bucket
	Desc[K Key, V proto.Message] = runtime.Desc[K, V]

	// Key is any generated key, such as RouteKey.
	//
	//	AppendKey([]byte) ([]byte, error) // appends the NATS key
	//
	// It is a struct with a field for each variable of the key pattern. It can be the key of a map.
	Key = runtime.Key

	// Rows yields the rows of a table. Its generated name is like RouteRows. Each row has:
	//
	//	Key   K
	//	Value V          // belongs to the caller; nil with KeysOnly
	//	Rev   Rev[K]     // the revision of Value
	//	Time  time.Time  // the server's time of that revision
	//	Stale *Rejection // set if a newer value was rejected
	//
	// Read it with "for row, err := range rows". An error, if any, comes last.
	Rows[K Key, V proto.Message] = runtime.Rows[K, V]

	// Event is a change of one row. Its generated name is like RouteEvent.
	//
	//	Key       K         // the row's key, such as a RouteKey
	//	New       V         // the new value, or nil unless Op is OpPut; it is shared, so don't change it
	//	Op        Op        // OpPut, OpDelete, OpPurge or OpAgedOut
	//	Gone      bool      // true if the table no longer has the row, whatever has removed it
	//	Rev       Rev[K]    // the revision of the change
	//	Time      time.Time // the server's time of the change
	//	Reason    Reason    // what caused the change, such as a repair
	//	Hydrating bool      // true if the node had not yet caught up for the first time
	//
	//	Old() (V, bool, error) // what the table held before the change, or false if it had no row
	//
	// To keep state of your own, use [Follow]. There, Op is [OpPut] or [OpDelete], and a nil New means that the row is
	// gone. A table's Watch and [Hooks] also get [OpPurge] and [OpAgedOut].
	//
	// A hook may call Old until it returns. In a Watch, Old needs [WithOld].
	//
	// In a hook, don't count events or subtract Old from a count: events come again after a [Reject] or a failure.
	// Remember what each key has added, and take that back.
	Event[K Key, V proto.Message] = runtime.Event[K, V]

	// Rev is the revision of one row. Its generated name is like RouteRev.
	//
	//	Seq() uint64       // the position in the bucket, or 0 for no revision
	//	Key() K            // the row's key
	//	KeyString() string // its NATS key
	//	String() string    // for logs, such as "route.acme.shop@5"
	Rev[K Key] = runtime.Rev[K]
)

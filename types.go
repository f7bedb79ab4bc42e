package fold

import (
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/runtime"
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

	// WrittenError reports a write that is in the bucket, but that reads on this node don't see.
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

	// Row is a row with its metadata, as GetRow returns it. Its generated name is like RouteRow.
	//
	//	Key     K
	//	Value   V          // belongs to the caller; nil with KeysOnly
	//	Rev     Rev[K]     // the revision of Value
	//	Time    time.Time  // the server's time of that revision
	//	Expires time.Time  // when the row ends, or zero for never
	//	Stale   *Rejection // set if a newer value was rejected
	Row[K Key, V proto.Message] = runtime.Row[K, V]

	// Prefix selects rows by the first parts of their keys. Its generated name is like RoutePrefix, and functions such
	// as RouteAll and RouteByTenant return one.
	//
	//	String() string // the prefix of the NATS keys
	Prefix[K Key] = runtime.Prefix[K]

	// Rows yields the rows of a table. Its generated name is like RouteRows. Each row has:
	//
	//	Key     K
	//	Value   V          // belongs to the caller; nil with KeysOnly
	//	Rev     Rev[K]     // the revision of Value
	//	Time    time.Time  // the server's time of that revision
	//	Expires time.Time  // when the row ends, or zero for never
	//	Stale   *Rejection // set if a newer value was rejected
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

// The other types that code for any table names.
type (
	// Table reads the rows of one table. A generated table embeds it, so pass db.Tables.Route.Table to a function that
	// takes any table.
	//
	//	Get(ctx context.Context, k K) (V, bool, error)
	//	GetRow(ctx context.Context, k K) (Row[K, V], bool, error)
	//	List(ctx context.Context, p Prefix[K], opts ...ReadOption) iter.Seq2[Row[K, V], error]
	//
	// For the rest, see [runtime.Table].
	Table[K Key, V proto.Message] = runtime.Table[K, V]

	// UnorderedTable takes the place of [Table] if the key's encoding does not preserve order. It has no Range, Ceil or
	// Floor.
	//
	//	Get(ctx context.Context, k K) (V, bool, error)
	//
	// For the rest, see [runtime.UnorderedTable].
	UnorderedTable[K Key, V proto.Message] = runtime.UnorderedTable[K, V]

	// Writer writes the rows of one table. A generated table embeds it, so pass db.Tables.Route.Writer to a function
	// that takes any table.
	//
	//	Put(ctx context.Context, v V) (Rev[K], error)
	//	Mutate(ctx context.Context, k K, f func(V, bool) (V, error)) (Rev[K], error)
	//	Delete(ctx context.Context, k K, opts ...DeleteOption) error
	//
	// For the rest, see [runtime.Writer].
	Writer[K Key, V proto.Message] = runtime.Writer[K, V]

	// KeyedWriter takes the place of [Writer] if the key has a variable that is not a field of the message.
	//
	//	PutAt(ctx context.Context, k K, v V) (Rev[K], error)
	//
	// For the rest, see [runtime.KeyedWriter].
	KeyedWriter[K Key, V proto.Message] = runtime.KeyedWriter[K, V]

	// Change is one change of a row, as a table's Log yields it.
	//
	//	Key      K
	//	Op       Op
	//	Rejected bool      // true for a put that the table rejected
	//	Old      V         // the row before, or nil
	//	New      V         // the row after, or nil
	//	Revision Seq
	//	Time     time.Time
	//	Author   string    // the label that the writer gave, or ""
	//	Batch    Seq       // the revision of the change's batch, or 0
	Change[K Key, V proto.Message] = runtime.Change[K, V]

	// Reverted is the result of a table's Revert.
	//
	//	Restored []K   // the rows that got their earlier value
	//	Deleted  []K   // the rows that did not exist at that time
	//	Later    []K   // the rows that were left alone because of a later write
	//	Lost     []K   // the rows that were left alone because their earlier value is gone or rejected
	//	Unsure   []K   // the rows of Restored and Deleted for which the node may have skipped a write
	//	First    Seq   // the revision of the first write, or 0
	//	Last     Seq   // the revision of the last write, or 0
	//	Batches  []Seq // the batches that were left, since they could not be undone whole
	//	Held     []K   // the rows that were left alone only because of those
	Reverted[K Key] = runtime.Reverted[K]

	// Op is what a change did to its row: [OpPut], [OpDelete], [OpPurge] or [OpAgedOut].
	//
	//	Removes() bool // true for OpDelete and OpPurge
	//	String() string
	Op = runtime.Op

	// Reason is the cause of an [Event], such as a repair.
	//
	//	String() string
	Reason = runtime.Reason

	// RejectCode is the kind of fault in a [Rejection].
	//
	//	String() string // such as "VALUE_DECODE"
	//	MarshalText() ([]byte, error)
	//	UnmarshalText(text []byte) error
	RejectCode = runtime.RejectCode
)

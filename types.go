package fold

import (
	"google.golang.org/protobuf/proto"

	runtime "github.com/typedfold/fold/runtime"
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

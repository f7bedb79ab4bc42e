package fold

import runtime "github.com/typedfold/fold/runtime"

// WatchOption configures a table's Watch.
type WatchOption = runtime.WatchOption

// ErrLagged ends a Watch whose caller has fallen too far behind; see [WithBuffer].
var ErrLagged = runtime.ErrLagged

// WithInitial has Watch yield the existing rows first, as OpPut events with Hydrating set, and then every later change.
func WithInitial() WatchOption { return runtime.WithInitial() }

// WithOld has Watch keep each row's earlier value for the event's Old method. It costs a read for each change of the table.
func WithOld() WatchOption { return runtime.WithOld() }

// WithBuffer sets by how many events the caller of Watch may fall behind. The default is 4,096.
func WithBuffer(n int) WatchOption { return runtime.WithBuffer(n) }

// The ops of an event without a value. Code that handles only OpDelete keeps the rows that were purged.
const (
	// OpDelete is a delete, a removal by a repair, or a rejected put in a table with ON_REJECT_DROP_ROW.
	OpDelete = runtime.OpDelete
	// OpPurge is a delete that also removes the key's history. No OpDelete comes with it.
	OpPurge = runtime.OpPurge
	// OpAgedOut is the end of a row's TTL, or of the bucket's maximum age. It removes the row only from a table with
	// ON_AGE_OUT_DROP.
	OpAgedOut = runtime.OpAgedOut
)

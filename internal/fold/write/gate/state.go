package gate

import (
	"context"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/runtime/kv"
)

// State says what a key holds.
type State uint8

const (
	// AsInBucket means that the key's last message decides.
	AsInBucket State = iota
	// Kept means that the bucket has evicted the value, and that the node goes on serving it.
	Kept
	// LastGood means that the node has rejected the bucket's value, and serves an earlier one.
	LastGood
	// Expired means that the value is gone, and that the node has yet to remove its row.
	Expired
	// Missing means that the bucket has nothing as new as the node's row. Either the row was removed without a marker,
	// or the bucket has lost it.
	Missing
)

// StateOf returns the state of a key with a last message, which is zero if there is none, and a node's row.
func StateOf(last *kv.Update, row Served) State {
	isEarlier := last.Version.IsUnknown() || (last.UnixNano < row.UnixNano && last.Version.Seq() != row.Revision)
	switch {
	case !row.Exists():
	case last.Op == kv.OpPut && last.Version.Seq() == row.Revision && row.IsRejected:
		return LastGood
	case bucket.LeavesRow(last.Op) && row.Outlasts:
		return Kept
	case (isEarlier || last.Op == kv.OpAgedOut) && row.HasExpired:
		return Expired
	case isEarlier:
		return Missing
	}
	return AsInBucket
}

// holding is what a key holds.
type holding struct {
	last *kv.Update
	// isServed is true if the node's row counts, whatever last is.
	isServed bool
}

func (h holding) exists() bool { return h.isServed || h.last.Op == kv.OpPut }

// holdingOf reads a key, and compares it with the node's row.
func (a *admission) holdingOf(ctx context.Context, key string, row Served) (h holding, err error) {
	if h.last, err = a.lastMessage(ctx, key); err != nil {
		return h, err
	}
	switch StateOf(h.last, row) {
	case Kept, LastGood:
		h.isServed = true
	case Missing:
		h.isServed = a.Rows.IsLost(ctx, row)
	case Expired:
		a.sawExpired = true
	}
	return h, nil
}

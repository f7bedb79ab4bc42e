package natskv

import (
	"context"
	"fmt"

	"github.com/typedfold/fold/runtime/kv"
)

// EntryAt reads the message with a revision from the leader. It returns kv.ErrKeyNotFound if the log does not have it.
func (b *Bucket) EntryAt(ctx context.Context, revision uint64) (e kv.Entry, err error) {
	if err := b.ready(ctx); err != nil {
		return e, err
	}
	var msg storedMsg
	found := false
	if revision != 0 {
		msg, found, err = b.api.message(ctx, b.stream, msgGetRequest{Seq: revision})
	}
	if err == nil && !found {
		err = kv.ErrKeyNotFound
	}
	if err == nil {
		e.Update, err = b.decodeStored(msg)
	}
	if err != nil {
		return kv.Entry{}, fmt.Errorf("entry at revision %d: %w", revision, asBucketError(b.name, err))
	}
	return e, nil
}

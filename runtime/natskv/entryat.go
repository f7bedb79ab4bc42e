package natskv

import (
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/runtime/kv"
)

// EntryAt reads the message with a revision from the leader. It returns kv.ErrKeyNotFound if the log does not have it.
func (b *Bucket) EntryAt(ctx context.Context, revision uint64) (kv.Entry, error) {
	return b.entryBy(ctx, msgGetRequest{Seq: revision})
}

// EntryFrom is like [Bucket.EntryAt] for the first message that the log has at or after a revision.
func (b *Bucket) EntryFrom(ctx context.Context, revision uint64) (kv.Entry, error) {
	return b.entryBy(ctx, msgGetRequest{Seq: max(revision, 1), NextFor: ">"})
}

// ReservedAfter reports whether the leader has a message on a reserved key after a revision. It is for package fleet.
func (b *Bucket) ReservedAfter(ctx context.Context, revision uint64) (bool, error) {
	if err := b.ready(ctx); err != nil {
		return false, err
	}
	_, err := b.entryBy(ctx, msgGetRequest{Seq: revision + 1, NextFor: b.prefix + "_fold.>"})
	if errors.Is(err, kv.ErrKeyNotFound) {
		return false, nil
	}
	return err == nil, err
}

func (b *Bucket) entryBy(ctx context.Context, req msgGetRequest) (e kv.Entry, err error) {
	if err := b.ready(ctx); err != nil {
		return e, err
	}
	var msg storedMsg
	found := false
	if req.Seq != 0 {
		msg, found, err = b.api.message(ctx, b.stream, req)
	}
	if err == nil && !found {
		err = kv.ErrKeyNotFound
	}
	if err == nil {
		e.Update, err = b.decodeStored(msg)
	}
	if err != nil {
		return kv.Entry{}, fmt.Errorf("entry at revision %d: %w", req.Seq, asBucketError(b.name, err))
	}
	return e, nil
}

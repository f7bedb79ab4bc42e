package natskv

import (
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/runtime/kv"
)

// Get reads the key's value from the leader. It returns kv.ErrKeyNotFound if the key has none.
func (b *Bucket) Get(ctx context.Context, key string) (kv.Entry, error) {
	e, found, err := b.entry(ctx, key)
	if err != nil {
		return kv.Entry{}, fmt.Errorf("get: %w", err)
	}
	if !found || e.IsTombstone() {
		return kv.Entry{}, fmt.Errorf("get %q: %w", key, kv.ErrKeyNotFound)
	}
	return e, nil
}

// Entry reads the key's last message from the leader, even if it is a tombstone. It returns kv.ErrKeyNotFound if there
// is none. An invalid key is read only if it is a [kv.RemovableKey] that another client has stored.
func (b *Bucket) Entry(ctx context.Context, key string) (kv.Entry, error) {
	e, found, err := b.entry(ctx, key)
	if err != nil {
		return kv.Entry{}, fmt.Errorf("entry: %w", err)
	}
	if !found {
		return kv.Entry{}, fmt.Errorf("entry %q: %w", key, kv.ErrKeyNotFound)
	}
	return e, nil
}

// entry never reads with direct get, which any replica answers.
func (b *Bucket) entry(ctx context.Context, key string) (e kv.Entry, found bool, err error) {
	invalid := kv.ValidKey(key)
	if invalid != nil && kv.RemovableKey(key) != nil {
		return kv.Entry{}, false, invalid
	}
	if err := b.ready(ctx); err != nil {
		return kv.Entry{}, false, err
	}
	msg, found, err := b.stream.ReadMessage(ctx, jsclient.MsgGetRequest{LastFor: b.stream.Prefix + key})
	if err != nil {
		return kv.Entry{}, false, fmt.Errorf("%q: %w", key, err)
	}
	if !found || (invalid != nil && msg.Subject != b.stream.Prefix+key) { // the request's JSON alters invalid UTF-8
		return kv.Entry{}, false, invalid
	}
	e.Update, err = b.stream.DecodeStored(msg)
	if err != nil {
		return kv.Entry{}, false, fmt.Errorf("%q at revision %d: %w", key, msg.Seq, err)
	}
	return e, true, nil
}

// EntryAt reads the message with a revision from the leader. It returns kv.ErrKeyNotFound if the log does not have it.
func (b *Bucket) EntryAt(ctx context.Context, revision uint64) (kv.Entry, error) {
	return b.entryBy(ctx, jsclient.MsgGetRequest{Seq: revision})
}

// EntryFrom is like [Bucket.EntryAt] for the first message that the log has at or after a revision.
func (b *Bucket) EntryFrom(ctx context.Context, revision uint64) (kv.Entry, error) {
	return b.entryBy(ctx, jsclient.MsgGetRequest{Seq: max(revision, 1), NextFor: ">"})
}

// ReservedAfter reports whether the leader has a message on a reserved key after a revision. It is for package fleet.
func (b *Bucket) ReservedAfter(ctx context.Context, revision uint64) (bool, error) {
	if err := b.ready(ctx); err != nil {
		return false, err
	}
	_, err := b.entryBy(ctx, jsclient.MsgGetRequest{Seq: revision + 1, NextFor: b.stream.Prefix + "_fold.>"})
	if errors.Is(err, kv.ErrKeyNotFound) {
		return false, nil
	}
	return err == nil, err
}

func (b *Bucket) entryBy(ctx context.Context, req jsclient.MsgGetRequest) (e kv.Entry, err error) {
	if err := b.ready(ctx); err != nil {
		return e, err
	}
	var msg jsclient.StoredMsg
	found := false
	if req.Seq != 0 {
		msg, found, err = b.stream.Read(ctx, req)
	}
	if err == nil && !found {
		err = kv.ErrKeyNotFound
	}
	if err == nil {
		e.Update, err = b.stream.DecodeStored(msg)
	}
	if err != nil {
		return kv.Entry{}, fmt.Errorf("entry at revision %d: %w", req.Seq, jsclient.AsBucketError(b.name, err))
	}
	return e, nil
}

// Info reads the log's identity and bounds from its leader.
func (b *Bucket) Info(ctx context.Context) (kv.LogInfo, error) {
	info, _, err := b.readyWithInfo(ctx)
	if err != nil {
		return kv.LogInfo{}, err
	}

	read := func(ctx context.Context) (err error) {
		info, err = b.stream.InfoWithReserved(ctx)
		return err
	}
	switch {
	case info != nil:
	case bucket.IsShortLived(ctx), bucket.IsForWrite(ctx): // a node has its own retries, and must learn of an outage
		err = b.stream.ReadThroughRestart(ctx, read)
	default:
		err = read(ctx)
	}
	if err != nil {
		return kv.LogInfo{}, fmt.Errorf("log info: %w", jsclient.AsBucketError(b.name, err))
	}
	b.watches.Offer(info)

	log := b.stream.LogInfo(info)
	log.Filtered = log.Filtered || b.hasFilteredOrigin()
	return log, nil
}

package sessions

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/typedfold/fold/runtime/kv"
)

const (
	// From minBatch rows on, a fenced bucket gets its deletes in batches of up to maxBatch.
	minBatch, maxBatch = 8, 256
	// batchAttempts limits how often a batch is sent while its rows keep changing.
	batchAttempts = 3
)

// deleteInBatches deletes rows of a bucket that has a fence without a token, each on condition of its version. It returns
// the versions of the markers. The caller deletes the other rows singly, which also reports any error.
//
// Under a fence, each of many concurrent deletes becomes an atomic batch of its own. With one replica in files, every batch
// takes the server milliseconds, and other writers would wait behind them all.
func (t *Tables) deleteInBatches(ctx context.Context, rows map[string]kv.Version) (markers map[string]kv.Version) {
	batcher, ok := t.Bucket.(kv.Batcher)
	if !ok || len(rows) < minBatch {
		return nil
	}
	fence, err := t.Bucket.FenceRecord(ctx)
	if err != nil || fence.Token != "" {
		return nil
	}
	markers = map[string]kv.Version{}
	for keys := range slices.Chunk(slices.Collect(maps.Keys(rows)), maxBatch) {
		for attempt := 0; attempt < batchAttempts && len(keys) > 0; attempt++ {
			batch := kv.Batch{Fence: fence.Revision}
			for _, key := range keys {
				batch.Ops = append(batch.Ops, kv.BatchOp{Kind: kv.BatchDelete, Key: key, At: rows[key]})
			}
			last, err := batcher.WriteBatch(ctx, batch)
			if err == nil {
				for i, key := range keys {
					markers[key] = kv.Revision(last.Seq() - uint64(len(keys)-1-i))
				}
				break
			}
			if errors.Is(err, kv.ErrConflict) {
				keys, err = t.unchangedKeys(ctx, batch.Ops)
			}
			if err != nil {
				return markers
			}
		}
	}
	return markers
}

// unchangedKeys returns the keys that still have the versions that the operations expect.
func (t *Tables) unchangedKeys(ctx context.Context, ops []kv.BatchOp) (keys []string, err error) {
	expected := map[string]kv.Version{}
	for _, op := range ops {
		expected[op.Key] = op.At
	}
	var mu sync.Mutex
	err = each(ctx, expected, func(ctx context.Context, key string, at kv.Version) error {
		e, err := read(ctx, t.Bucket, key)
		if err == nil && e.Version == at {
			mu.Lock()
			defer mu.Unlock()
			keys = append(keys, key)
		}
		return err
	})
	return keys, err
}

// releaseAll deletes those of the rows that the session owns. It changes the map.
func (s *Session) releaseAll(ctx context.Context, rows map[string]row) error {
	written := map[string]kv.Version{}
	for key := range rows {
		if at, usable := s.lastWrite(key); usable {
			written[key] = at
		}
	}
	for key, marker := range s.tables.deleteInBatches(ctx, written) {
		s.forget(key, marker)
		delete(rows, key)
	}
	return each(ctx, rows, func(ctx context.Context, key string, _ row) error {
		_, err := s.Release(ctx, key, false)
		return err
	})
}

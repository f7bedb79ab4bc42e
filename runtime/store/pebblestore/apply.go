package pebblestore

import (
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

const (
	// batchRetained is the largest batch buffer that is kept for the next one, in a pool that Pebble has for all stores.
	batchRetained = 4 << 20
	// batchLimit is the largest batch, in bytes: half of what Pebble can hold in one.
	batchLimit = 2 << 30
	// batchOverhead is an upper bound on the bytes per write besides key and value.
	batchOverhead = 16
	// nodeBytes is what Pebble adds for each write when it decides whether a batch fits a memtable.
	nodeBytes = 200
	// minIngest spares ordinary live batches the syncs of an ingest.
	minIngest = 128 << 10
	// minBulkIngest is the room in a memtable from which a Bulk batch is ingested by default, however few its updates.
	minBulkIngest = 1 << 20
)

// Apply commits the batch and the cursor together. A batch of more than 2 GiB is refused.
func (s *Store) Apply(ctx context.Context, b *store.Batch, c kv.Cursor) error {
	s.write.Lock()
	defer s.write.Unlock()
	size, err := s.checkApply(ctx, b)
	if errors.Is(err, store.ErrDiskFull) {
		s.rows.Drop() // makes room for the next attempt
	}
	if err != nil {
		return fmt.Errorf("pebblestore: apply at %v: %w", c, err)
	}
	if s.inMemory != nil {
		return s.applyInMemory(b, c)
	}
	if err := s.setHydrating(b.Bulk); err != nil {
		return fmt.Errorf("pebblestore: apply at %v: %w", c, err)
	}
	unsaved := s.erasing.queue.Commit(b.Updates)
	if unsaved {
		b = s.withErasures(b)
	}
	s.snapshots.begin(s.applied.n + 1)
	s.rows.Begin(s.applied.n+1, b)
	durable := s.opts.Durability == Sync
	if s.ingests(b, size) {
		durable = true
		err = s.applyBulk(ctx, b, c, s.applied.n+1)
	} else {
		err = s.applyBatch(b, size, c, s.applied.n+1, durable)
	}
	if !b.Bulk {
		s.releaseBulk()
	}
	if err != nil {
		s.rows.Drop()
		s.reloadCursorIfPoisoned(err)
		return fmt.Errorf("pebblestore: apply %d updates of %d bytes at %v: %w", len(b.Updates), size, c, err)
	}
	if unsaved {
		s.erasing.queue.Saved()
	}
	s.rows.Committed(s.applied.n+1, b)
	s.tombstones.countDeletes(b)
	s.mu.Lock()
	s.applied = position{s.applied.n + 1, c, s.writer}
	if durable {
		s.durable = s.applied
	}
	s.mu.Unlock()
	if s.opts.Durability == Interval && !durable {
		s.kickFlusher()
	}
	return nil
}

// ingests reports whether a batch of size bytes is written as an sstable.
//
// That includes a batch that would fill half of a memtable that was reduced for many other stores. Pebble would make an sstable of
// it too, but first copy it twice, and then keep one copy on the heap until it has filled further memtables.
func (s *Store) ingests(b *store.Batch, size uint64) bool {
	room := size + uint64(len(b.Updates)+len(b.Ops))*nodeBytes
	switch {
	case s.opts.BulkMinUpdates < 0:
		return false
	case b.Bulk && len(b.Updates) >= s.opts.BulkMinUpdates:
		return true
	case b.Bulk && s.opts.BulkMinUpdates == defaultBulkMinUpdates && room >= minBulkIngest:
		return true
	case s.share == nil || !s.share.reduced:
		return false
	}
	return room >= uint64(max(s.share.memTable/2, minIngest)) && s.share.memory.queue() != nil
}

// releaseBulk drops the buffers of ingests, unless a write that poison has abandoned may still use them. The caller holds
// s.write.
func (s *Store) releaseBulk() {
	if s.bulk.runs != nil && !s.log.isFatal() {
		s.bulk.keys, s.bulk.runs, s.bulk.value = nil, nil, nil
	}
}

// setHydrating defers compactions during a run of Bulk batches, and starts a flush when it ends.
func (s *Store) setHydrating(on bool) error {
	if s.hydrating.Swap(on) == on || on {
		return nil
	}
	return s.log.guard(func() error { _, err := s.db.AsyncFlush(); return err })
}

// checkApply runs all checks that precede the write, and returns the batch's size.
func (s *Store) checkApply(ctx context.Context, b *store.Batch) (uint64, error) {
	if s.closed.Load() {
		return 0, store.ErrClosed
	}
	if s.opts.ReadOnly {
		return 0, store.ErrReadOnly
	}
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	if err := s.log.fatalError(); err != nil {
		return 0, err
	}
	size := uint64(batchOverhead)
	for i := range b.Updates {
		u := &b.Updates[i]
		if u.Op < kv.OpPut || u.Op > kv.OpAgedOut {
			return 0, fmt.Errorf("update %d of key %q: unknown op %d", i, u.Key, u.Op)
		}
		if u.Key == "" {
			return 0, fmt.Errorf("update %d has no key", i)
		}
		size += uint64(u.Size() + batchOverhead)
	}
	for i := range b.Ops {
		op := &b.Ops[i]
		if len(op.Key) == 0 || op.Key[0] == chainSpace || string(op.Key) == string(cursorKey) {
			return 0, fmt.Errorf("op %d: empty or reserved key %q", i, op.Key)
		}
		size += uint64(len(op.Key) + len(op.Value) + batchOverhead)
	}
	if size > batchLimit {
		return 0, fmt.Errorf("batch of %d bytes exceeds the limit of %d", size, uint64(batchLimit))
	}
	if err := s.disk.check(size); err != nil {
		return 0, err
	}
	if s.log.flushFull.Load() { // Pebble would block the write once its memtables are full
		return 0, fmt.Errorf("%w: no room for a table in %s", store.ErrDiskFull, s.path)
	}
	return size, nil
}

// applyBatch commits the n-th batch, which has about size bytes.
func (s *Store) applyBatch(b *store.Batch, size uint64, c kv.Cursor, n uint64, sync bool) error {
	batch := s.db.NewBatchWithSize(int(min(size+size/8, batchRetained)), pebble.WithMaxRetainedSizeBytes(batchRetained))
	for i := range b.Updates {
		u := &b.Updates[i]
		switch {
		case u.Op == kv.OpPut:
			op := batch.SetDeferred(1+len(u.Key), store.RecordSize(u))
			putDataKey(op.Key, u.Key)
			store.AppendRecord(op.Value[:0], u)
			if err := op.Finish(); err != nil {
				return err
			}
		case u.Op.Removes():
			op := batch.DeleteDeferred(1 + len(u.Key))
			putDataKey(op.Key, u.Key)
			if err := op.Finish(); err != nil {
				return err
			}
		}
	}
	for i := range b.Ops {
		if err := applyOp(batch, &b.Ops[i]); err != nil {
			return err
		}
	}
	if err := setLink(batch, n, s.writer); err != nil {
		return err
	}
	var buf [32]byte
	if err := batch.Set(cursorKey, c.AppendBytes(buf[:0]), nil); err != nil {
		return err
	}
	how := pebble.NoSync
	if sync {
		how = pebble.Sync
	}
	return s.log.guard(func() error {
		if err := batch.Commit(how); err != nil {
			return err // Pebble may still refer to the batch, so it stays out of the pool
		}
		return batch.Close()
	})
}

func applyOp(b *pebble.Batch, op *store.Op) error {
	if op.Delete {
		return b.Delete(op.Key, nil)
	}
	return b.Set(op.Key, op.Value, nil)
}

// putDataKey writes the store key of a NATS key; dst is one byte longer than key.
func putDataKey(dst []byte, key string) {
	dst[0] = byte(store.SpaceData)
	copy(dst[1:], key)
	store.Ordered(dst[1:])
}

// Sync makes the cursor durable.
func (s *Store) Sync(ctx context.Context) error {
	s.write.Lock()
	defer s.write.Unlock()
	if s.closed.Load() {
		return store.ErrClosed
	}
	if s.opts.ReadOnly {
		return fmt.Errorf("pebblestore: sync: %w", store.ErrReadOnly)
	}
	if err := ctx.Err(); err != nil || s.inMemory != nil {
		return err
	}
	if err := s.log.guard(s.syncNow); err != nil {
		return fmt.Errorf("pebblestore: sync: %w", err)
	}
	return nil
}

// syncNow makes all batches applied so far durable. Apply may run concurrently.
func (s *Store) syncNow() error {
	s.mu.Lock()
	now := s.applied
	done := s.durable.n >= now.n
	s.mu.Unlock()
	if done {
		return nil
	}
	if err := s.db.LogData(nil, pebble.Sync); err != nil {
		return err
	}
	return s.markDurable(now)
}

// markDurable records a sync that Pebble reported as done, unless walFile has hidden its failure.
func (s *Store) markDurable(p position) error {
	if err := s.log.fatalError(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if p.n > s.durable.n {
		s.durable = p
	}
	return nil
}

// reloadCursorIfPoisoned keeps Cursor consistent with reads: a batch whose sync failed may still be visible.
func (s *Store) reloadCursorIfPoisoned(err error) {
	if !isPoison(err) {
		return
	}
	if c, found, err := readCursor(s.db); err == nil && found {
		s.mu.Lock()
		s.applied.cursor = c
		s.mu.Unlock()
	}
}

// isPoison reports whether nothing more can be written.
func isPoison(err error) bool { return errors.Is(err, store.ErrPoisoned) }

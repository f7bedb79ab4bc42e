package pebblestore

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/store"
)

// A deleted key stays in Pebble as a tombstone until a compaction, and iterators step over each one. Pebble compacts by the bytes
// written, which may take days.
const (
	// An iterator is slow if it takes slowSteps more than stepsPerMove for each of its moves.
	slowSteps, stepsPerMove = 256, 8
	// minWaste is the least number of such steps that is worth a compaction. They take some milliseconds.
	minWaste = 20_000
	// The indexes of a store up to smallStore bytes are compacted after manyDeletes, before any read is slow.
	smallStore, manyDeletes = 16 << 20, 1000
	// compactEvery is how often these figures are checked while they grow.
	compactEvery = 500 * time.Millisecond
	// compactRest is the pause after a compaction, as a multiple of its duration.
	compactRest = 20
	// No compaction counts as longer than longestCompaction, since one can wait for hours on a full disk.
	longestCompaction = time.Minute
)

// tombstones tracks where deleted keys slow reads down.
type tombstones struct {
	deletes atomic.Int64 // of index entries
	// grown wakes compactLoop.
	grown chan struct{}

	mu     sync.Mutex
	waste  int               // the steps of all slow iterators
	worst  int               // those of the slowest
	bounds store.IterOptions // what the slowest has read
}

func (t *tombstones) countDeletes(b *store.Batch) {
	var n int64
	for i := range b.Ops {
		if op := &b.Ops[i]; op.Delete && op.Key[0] == byte(store.SpaceIndex) {
			n++
		}
	}
	if t.deletes.Add(n) >= manyDeletes {
		t.askForCheck()
	}
}

func (t *tombstones) askForCheck() {
	select {
	case t.grown <- struct{}{}:
	default:
	}
}

// awaitCheck waits until a check is due, and returns false if ctx is done first.
func (t *tombstones) awaitCheck(ctx context.Context) bool {
	select {
	case <-t.grown:
		return backoff.Sleep(ctx, compactEvery) == nil
	case <-ctx.Done():
		return false
	}
}

// countSteps records an iterator that is about to be closed, if it was slow.
func (t *tombstones) countSteps(it *pebble.Iterator, o store.IterOptions) {
	stats := it.Stats()
	count := func(k pebble.IteratorStatsKind) int {
		return stats.ForwardSeekCount[k] + stats.ForwardStepCount[k] + stats.ReverseSeekCount[k] + stats.ReverseStepCount[k]
	}
	waste := count(pebble.InternalIterCall) - stepsPerMove*count(pebble.InterfaceCall)
	if waste < slowSteps || !t.mu.TryLock() { // readers don't wait for each other; the next slow one is counted
		return
	}
	defer t.mu.Unlock()
	t.waste += waste
	t.askForCheck()
	if waste <= t.worst {
		return
	}
	switch {
	case it.Valid() && o.Reverse:
		o.Lower = it.Key()
	case it.Valid():
		o.Upper = slices.Concat(it.Key(), []byte{0})
	}
	if o.Upper == nil {
		o.Upper = []byte{0xFF}
	}
	t.worst, t.bounds = waste, store.IterOptions{Lower: bytes.Clone(o.Lower), Upper: bytes.Clone(o.Upper)}
}

// due returns the range to compact, if there is one. Slow iterators must have wasted enough steps.
func (t *tombstones) due(enough int, storeBytes func() uint64) (bounds store.IterOptions, ok bool) {
	t.mu.Lock()
	bounds, ok = t.bounds, t.waste >= enough
	if ok {
		t.waste, t.worst = 0, 0
		t.askForCheck() // the indexes may be due too
	}
	t.mu.Unlock()
	if ok || t.deletes.Load() < manyDeletes {
		return bounds, ok
	}
	t.deletes.Store(0)
	return store.WithPrefix([]byte{byte(store.SpaceIndex)}), storeBytes() <= smallStore
}

// compactLoop compacts the ranges in which tombstones slow reads down.
func (s *Store) compactLoop(ctx context.Context) {
	enough := minWaste
	for s.tombstones.awaitCheck(ctx) {
		if s.hydrating.Load() {
			s.tombstones.askForCheck()
			continue
		}
		bounds, ok := s.tombstones.due(enough, s.tableBytes)
		if !ok || s.disk.room(s.disk.minFree*3/2) != nil {
			continue
		}
		began := time.Now()
		err := s.compact(ctx, bounds.Lower, bounds.Upper, true)
		if isPoison(err) { // Pebble's events report the other errors
			return
		}
		took := min(time.Since(began), longestCompaction)
		enough = max(minWaste, int(took.Microseconds())) // rare reads are not worth long compactions
		_ = backoff.Sleep(ctx, compactRest*took)
	}
}

// nearest ends a reverse seek at the first key, even if that is deleted. Pebble shows deleted keys only to SkipPoint, and compares
// its position with the seek's limit after each of them. So visit raises the limit. If Pebble ever copies the limit, the seek goes
// on to a key that exists, which is slower but correct.
type nearest struct {
	limit   [1]byte
	seeking bool
	key     []byte
}

func (n *nearest) visit(key []byte) (skip bool) {
	if n.seeking {
		n.seeking, n.limit[0], n.key = false, 0xFF, append(n.key[:0], key...)
	}
	return false
}

// KeyBefore returns a key below k such that none lies between them, or nil if there is none below k or Err is set. Unless exists is
// true, the key may have been deleted; in return, the call does not step over deleted keys. The key is valid until the next call, and
// Next needs a SeekTo first. It is for the reverse iterators of a fold's indexes.
func (i *iterator) KeyBefore(k []byte) (key []byte, exists bool) {
	if i.inMemory != nil {
		return i.keyBeforeInMemory(k)
	}
	n := &i.nearest
	n.seeking, n.limit[0] = true, 0
	switch i.it.SeekLTWithLimit(k, n.limit[:]) {
	case pebble.IterValid:
		return i.it.Key(), true
	case pebble.IterAtLimit:
		return n.key, false
	}
	return nil, false
}

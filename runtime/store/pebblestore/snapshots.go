package pebblestore

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/typedfold/fold/internal/sys/backoff"
)

// releaseEvery is how long a stale snapshot may stay open in Pebble after its last Close, on a healthy disk.
const releaseEvery = 10 * time.Millisecond

// snapshots opens and closes Pebble's snapshots, and lets readers share one between commits.
//
// Opening or closing a snapshot takes a lock that all readers and Pebble's own work need, so the first reader after a
// commit leaves its snapshot in shared. That one is stale once the next batch has begun.
//
// Closing the oldest snapshot waits for any write of the manifest. So one is always left for releaseLoop, and readers
// close only newer ones.
type snapshots struct {
	// begun is the number of the last batch that Apply has begun to write.
	begun  atomic.Uint64
	shared atomic.Pointer[countedSnapshot] // holds a reference; may be nil
	wake   chan struct{}

	mu     sync.Mutex
	opened uint64
	left   *countedSnapshot // has no references; may be nil
}

// countedSnapshot is a snapshot of Pebble with a reference count.
type countedSnapshot struct {
	*pebble.Snapshot
	number uint64       // orders the snapshots by age
	at     position     // it has at least the batches up to this one
	refs   atomic.Int64 // far below zero once closing
}

// begin makes the shared snapshot stale. Call it before batch n can be seen.
func (s *snapshots) begin(n uint64) {
	s.begun.Store(n)

	if s.shared.Load() != nil {
		s.signal()
	}
}

// current reports whether no batch has begun that snap may lack.
func (s *snapshots) current(snap *countedSnapshot) bool { return s.begun.Load() <= snap.at.n }

// reuse returns a reference to the shared snapshot, or nil if there is none or it is stale. It takes no lock.
func (s *snapshots) reuse() *countedSnapshot {
	if snap := s.shared.Load(); snap != nil && s.current(snap) && snap.refs.Add(1) > 0 {
		return snap
	}

	return nil
}

// open returns a new snapshot with one reference. db must have the batches up to at.
func (s *snapshots) open(db *pebble.DB, at position) *countedSnapshot {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.opened++
	snap := &countedSnapshot{Snapshot: db.NewSnapshot(), number: s.opened, at: at}
	snap.refs.Store(1)

	return snap
}

// share offers snap to later readers. The caller keeps its reference.
func (s *snapshots) share(snap *countedSnapshot) error {
	snap.refs.Add(1)
	old := s.shared.Swap(snap)

	if !s.current(snap) { // begin may have found nothing shared
		s.signal()
	}

	if old == nil {
		return nil
	}

	return s.close(old)
}

// close drops a reference to snap.
func (s *snapshots) close(snap *countedSnapshot) error {
	// A reader that loaded snap from shared a moment ago may still add a reference, and then closes snap itself.
	if snap.refs.Add(-1) != 0 || !snap.refs.CompareAndSwap(0, closing) {
		return nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	if s.left == nil {
		s.left = snap
		s.signal()
		return nil
	}

	if snap.number < s.left.number {
		snap, s.left = s.left, snap
	}

	return snap.Close()
}

func (s *snapshots) signal() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// releaseLoop closes the snapshots that readers leave or that have become stale, and all of them when ctx is done.
func (s *snapshots) releaseLoop(ctx context.Context, log *logger) {
	for {
		select {
		case <-s.wake:
		case <-ctx.Done():
		}

		if backoff.Sleep(ctx, releaseEvery) != nil {
			_ = log.guard(s.releaseAll) // Close reports a poisoned store
			return
		}

		if log.guard(s.releaseStale) != nil {
			return // poisoned
		}
	}
}

// releaseStale closes the snapshots that no reader has or can get. It may wait for the disk.
func (s *snapshots) releaseStale() error {
	if snap := s.shared.Load(); snap != nil && !s.current(snap) && s.shared.CompareAndSwap(snap, nil) {
		if err := s.close(snap); err != nil {
			return err
		}
	}

	return s.releaseLeft()
}

// releaseAll stops sharing, and closes the snapshots that no reader has. It may wait for the disk.
func (s *snapshots) releaseAll() error {
	if snap := s.shared.Swap(nil); snap != nil {
		if err := s.close(snap); err != nil {
			return err
		}
	}

	return s.releaseLeft()
}

func (s *snapshots) releaseLeft() error {
	s.mu.Lock()
	snap := s.left
	s.left = nil
	s.mu.Unlock()

	if snap == nil {
		return nil
	}

	return snap.Close()
}

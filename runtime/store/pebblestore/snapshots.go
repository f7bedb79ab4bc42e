package pebblestore

import (
	"context"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/typedfold/fold/internal/sys/backoff"
)

// releaseEvery is how long a snapshot may stay open in Pebble after its Close, on a healthy disk.
const releaseEvery = 10 * time.Millisecond

// snapshots opens and closes Pebble's snapshots without waiting for the disk. Closing the oldest one waits for any write of the
// manifest, so one is always left for releaseLoop, and readers close only newer ones.
type snapshots struct {
	wake chan struct{}

	mu     sync.Mutex
	opened uint64
	left   numberedSnapshot // or the zero value
}

type numberedSnapshot struct {
	*pebble.Snapshot
	number uint64
}

func (s *snapshots) open(db *pebble.DB) numberedSnapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opened++
	return numberedSnapshot{db.NewSnapshot(), s.opened}
}

func (s *snapshots) close(snap numberedSnapshot) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.left.Snapshot == nil {
		s.left = snap
		select {
		case s.wake <- struct{}{}:
		default:
		}
		return nil
	}
	if snap.number < s.left.number {
		snap, s.left = s.left, snap
	}
	return snap.Close()
}

// releaseLoop closes the snapshots that readers leave, and the last one when ctx is done.
func (s *snapshots) releaseLoop(ctx context.Context, log *logger) {
	for more := true; more; {
		select {
		case <-s.wake:
		case <-ctx.Done():
		}
		more = backoff.Sleep(ctx, releaseEvery) == nil
		if log.guard(s.release) != nil {
			return // poisoned
		}
	}
}

func (s *snapshots) release() error {
	s.mu.Lock()
	snap := s.left.Snapshot
	s.left = numberedSnapshot{}
	s.mu.Unlock()
	if snap == nil {
		return nil
	}
	return snap.Close()
}

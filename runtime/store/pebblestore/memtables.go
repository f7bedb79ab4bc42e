package pebblestore

import (
	"context"

	"github.com/cockroachdb/pebble/v2"
)

// withMemTableEvents returns a listener that calls l, and signals s.resized when Pebble allocates or frees a memtable.
func (s *Store) withMemTableEvents(l *pebble.EventListener) *pebble.EventListener {
	signal := func() {
		select {
		case s.resized <- struct{}{}:
		default:
		}
	}
	return new(pebble.TeeEventListener(*l, pebble.EventListener{
		WALCreated: func(pebble.WALCreateInfo) { signal() },
		FlushEnd:   func(pebble.FlushInfo) { signal() },
	}))
}

// measureLoop keeps the store's Memory informed of what its memtables take. It has a goroutine of its own because Pebble's
// metrics wait for any write of the manifest.
func (s *Store) measureLoop(ctx context.Context) {
	for {
		var allocated uint64
		err := s.log.guard(func() error {
			t := s.db.Metrics().MemTable
			allocated = t.Size + t.ZombieSize
			return nil
		})
		if err != nil {
			return // poisoned
		}
		s.share.measured(int64(allocated))
		select {
		case <-ctx.Done():
			return
		case <-s.resized:
		}
	}
}

package pebblestore

import (
	"context"

	"github.com/cockroachdb/pebble/v2"
)

// noteMemTables makes the listener signal s.resized when Pebble allocates or frees a memtable.
func (s *Store) noteMemTables(l *pebble.EventListener) {
	l.WALCreated, l.FlushEnd = andSignal(l.WALCreated, s.resized), andSignal(l.FlushEnd, s.resized)
}

func andSignal[T any](f func(T), c chan<- struct{}) func(T) {
	return func(info T) {
		if f != nil {
			f(info)
		}
		select {
		case c <- struct{}{}:
		default:
		}
	}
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

package pebblestore

import (
	"context"
	"time"
)

// flushLoop syncs FlushInterval after the first unsynced batch.
func (s *Store) flushLoop(ctx context.Context) {
	wait := time.NewTimer(s.opts.FlushInterval)
	defer wait.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.kick:
		}
		wait.Reset(s.opts.FlushInterval)
		select {
		case <-ctx.Done():
			return // Close syncs
		case <-wait.C:
		}
		switch err := s.log.guard(s.syncNow); {
		case isPoison(err):
			return // the next Apply returns the error
		case err != nil:
			s.kickFlusher() // retry after an interval; Durable shows the lag
		}
	}
}

func (s *Store) kickFlusher() {
	select {
	case s.kick <- struct{}{}:
	default:
	}
}

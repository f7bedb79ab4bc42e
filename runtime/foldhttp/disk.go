package foldhttp

import (
	"context"
	"log/slog"
	"time"

	"github.com/typedfold/fold/internal/fold/problem"
	fold "github.com/typedfold/fold/runtime"
)

// watchDisk runs warnOfLowDisk until the fold is closed or removed.
func (s *Server) watchDisk(f *fold.Fold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.disks[f] != nil || f.OnClose(func() { s.unwatchDisk(f) }) != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	s.disks[f] = cancel
	go warnOfLowDisk(ctx, f.Status, s.o.Logger)
}

func (s *Server) unwatchDisk(f *fold.Fold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if cancel := s.disks[f]; cancel != nil {
		delete(s.disks, f)
		cancel()
	}
}

// warnOfLowDisk checks the free space once a minute, and logs each time it has become low.
func warnOfLowDisk(ctx context.Context, status func() fold.Status, log *slog.Logger) {
	tick, wasLow := time.Tick(time.Minute), false
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		s := status()
		low := problem.DiskLow(s.Store)
		if low && !wasLow {
			log.Warn("fold: disk low", "bucket", s.Bucket, "path", s.Store.Path, "free_bytes", s.Store.FreeBytes, "total_bytes", s.Store.TotalBytes)
		}
		wasLow = low
	}
}

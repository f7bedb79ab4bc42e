package foldhttp

import (
	"context"
	"log/slog"
	"time"

	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime"
)

// watchDisk runs warnOfLowDisk until the fold is closed or removed.
func (s *Server) watchDisk(f *runtime.Fold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.disks[f] != nil || f.OnClose(func() { s.unwatchDisk(f) }) != nil {
		return
	}
	s.disks[f] = core.Tasks(f).Add(warnOfLowDisk(f.Status, s.o.Logger))
}

func (s *Server) unwatchDisk(f *runtime.Fold) {
	s.mu.Lock()
	stop := s.disks[f]
	delete(s.disks, f)
	s.mu.Unlock()
	if stop != nil {
		stop()
	}
}

// warnOfLowDisk returns a task that checks the free space once a minute, and logs each time it has become low.
func warnOfLowDisk(status func() runtime.Status, log *slog.Logger) task.Task {
	wasLow := false
	check := func(context.Context) (task.Next, error) {
		s := status()
		low := condition.DiskLow(s.Store.FreeBytes, s.Store.TotalBytes)
		if low && !wasLow {
			log.Warn("fold: disk low", "bucket", s.Bucket, "path", s.Store.Path, "free_bytes", s.Store.FreeBytes, "total_bytes", s.Store.TotalBytes)
		}
		wasLow = low
		return task.Next{}, nil
	}
	return task.Task{Name: "check disk", Do: check, Delay: time.Minute, Every: task.Pace{Least: time.Minute}}
}

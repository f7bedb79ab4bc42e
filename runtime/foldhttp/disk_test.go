package foldhttp

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime"
)

func TestLowDiskIsLoggedOncePerIncident(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var out strings.Builder
		free := []uint64{1 << 30, 7, 6, 1 << 30, 5}
		stop := new(task.Group).Add(warnOfLowDisk(func() (s runtime.Status) {
			s.Store = runtime.StoreStatus{FreeBytes: free[0], TotalBytes: 2 << 30}
			if free = free[1:]; len(free) == 0 {
				cancel()
			}
			return s
		}, slog.New(slog.NewTextHandler(&out, nil))))
		<-ctx.Done()
		stop()
		if got := out.String(); strings.Count(got, "fold: disk low") != 2 || !strings.Contains(got, "free_bytes=7") || !strings.Contains(got, "free_bytes=5") {
			t.Errorf("log: %s", got)
		}
	})
}

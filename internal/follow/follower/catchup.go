package follower

import (
	"context"

	"github.com/typedfold/fold/internal/follow/machine"
)

// CatchUp blocks until the follower has a watch, and has applied all that the log then holds. Unlike Sync, it writes no marker and
// works on a mirror. It fails like WaitFor, or with the error of reading the log's bounds.
func (f *Follower) CatchUp(ctx context.Context) error {
	var watch *reading
	err := f.WaitFor(ctx, 0, func(s *Status) (bool, error) {
		watch = s.watch
		return s.passedHead(), nil
	})
	if err != nil {
		return err
	}
	info, err := f.cfg.Watcher.Info(ctx)
	if err != nil {
		return err
	}
	return f.WaitFor(ctx, info.Last, func(s *Status) (bool, error) {
		// A later watch has a head of its own, which may be that of another log.
		return s.passedHead() && (s.Settled >= info.Last || s.watch != watch), nil
	})
}

// passedHead reports whether the open watch has passed the head that the log had when it opened.
func (s *Status) passedHead() bool {
	return s.Hydrated && s.Phase == machine.PhaseWatching && !s.CatchingUp && !s.logChanged
}

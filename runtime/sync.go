package fold

import (
	"context"
	"fmt"
)

// Sync blocks until reads reflect every write that was acknowledged to anyone before the call. Concurrent callers share
// round trips, and a fold spaces those out with the size of its fleet, so Sync may be called on every miss. Give ctx a
// deadline: Sync waits while the fold has no watch. A hook must not call it.
//
// On a replicated bucket each round trip stores a marker, which needs the role syncer and counts for Batch.Match. Sync
// returns an error matching kv.ErrUnsupported for a mirror, and one matching [ErrStopped] if the fold stops first.
func (f *Fold) Sync(ctx context.Context) error {
	if err := f.follower.Sync(ctx); err != nil {
		return fmt.Errorf("sync: %w", f.waitError(err))
	}
	return nil
}

package restore

import (
	"context"

	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// CompactedLater reports whether the bucket may have lost the markers of deletes that the store has not seen.
// The key of such a delete has the verdict Add instead of Later.
func (c *Comparison) CompactedLater(ctx context.Context, b kv.Bucket) (bool, error) {
	log := trim.LogOf(b)
	if log == nil {
		return false, nil
	}

	state, err := log.LocalState(ctx)
	if err != nil || state.Early.UpTo == 0 {
		return false, err
	}

	// The clock is read after the record's age, so that a slow reply can only make the compaction look later.
	info, err := b.Info(ctx)
	if err != nil {
		return false, err
	}

	// A restored bucket uses revisions again, so the time of the compaction counts too.
	removed := protocol.Moment{Revision: state.Early.UpTo}
	if !info.ServerTime.IsZero() {
		removed.UnixNano = info.ServerTime.Add(-state.EarlyAge).UnixNano()
	}
	return IsLater(removed, c.source.head, c.newLog), nil
}

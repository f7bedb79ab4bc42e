package restore

import (
	"context"
	"errors"
	"slices"

	"github.com/typedfold/fold/internal/fold/journal"
	"github.com/typedfold/fold/runtime/kv"
)

// FindPurges makes EachChange purge, instead of delete, each key that was purged after the bucket's value was written.
// Only the store's journal records that, so nothing changes for a store without one.
func (c *Comparison) FindPurges(ctx context.Context) error {
	if len(c.unstored) == 0 || !c.Log.Markers.Rollup {
		return nil
	}

	isUnstored := func(key string) bool {
		_, found := slices.BinarySearch(c.unstored, key)
		return found
	}
	s := c.source.Store
	history, err := journal.Read(ctx, journal.Beside(s.Info().Path), s, s.Cursor(), journal.Query{Takes: isUnstored})
	if errors.Is(err, journal.ErrNotCovered) {
		return nil
	}
	if err != nil {
		return err
	}

	for _, change := range history.Changes {
		m := c.listed[change.Key]
		if change.Op == kv.OpPurge && !IsLater(m.at, change.At, c.newLog) {
			m.purged = true
		}
	}
	return nil
}

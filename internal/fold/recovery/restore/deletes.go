package restore

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/fold/journal"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/runtime/kv"
)

// FindDeletes looks in the store's journal for the keys that were deleted after the bucket's value was written.
// EachChange then repeats a purge as a purge. The journal is also the only proof that a key was deleted, or that it
// was not, for a value after the settled revision and for a store that has followed a mirror. Nothing changes for a
// store without a journal.
func (c *Comparison) FindDeletes(ctx context.Context) error {
	if len(c.unstored) == 0 {
		return nil
	}

	isUnstored := func(key string) bool {
		_, found := slices.BinarySearch(c.unstored, key)
		return found
	}
	history, err := c.source.history(ctx, isUnstored)
	if history == nil {
		return err
	}

	for _, key := range c.unstored {
		m := c.listed[key]
		m.skipped = history.Records(key, m.at.Revision)
	}

	for _, change := range history.Changes {
		m := c.listed[change.Key]
		if IsLater(m.at, change.At, c.newLog) {
			continue
		}

		m.skipped = false
		isDelete := change.Op == kv.OpDelete || change.Op == kv.OpPurge
		isRollup := change.Op == kv.OpPurge && c.Log.Markers.Rollup
		m.deleted = m.deleted || (isDelete && !change.Repaired) || c.endsSuccessor(change, m)
		m.purged = m.purged || isRollup
	}
	return nil
}

// endsSuccessor reports whether a change is the expiry of a value that had replaced the bucket's.
func (c *Comparison) endsSuccessor(change *journal.Change, m *message) bool {
	if change.Op != kv.OpAgedOut {
		return false
	}
	old := &change.Old
	hasEnded := old.Exists && old.TTL > 0 && !time.Unix(0, old.Written.UnixNano).Add(old.TTL).After(c.began)
	return change.Author == bucket.BurialAuthor || (hasEnded && IsLater(old.Written, m.at, c.newLog))
}

// Outdated returns those of the keys whose value in the bucket is one that the store has replaced or deleted. It
// returns none for a store without a journal.
func (c *Comparison) Outdated(ctx context.Context, keys []string) (outdated []string, _ error) {
	values := map[string]*message{}
	for _, key := range keys {
		if m := c.listed[key]; m != nil && m.op == kv.OpPut {
			values[key] = m
		}
	}

	history, err := c.source.history(ctx, func(key string) bool { return values[key] != nil })
	if history == nil {
		return nil, err
	}

	for _, change := range history.Changes {
		old := change.Old
		if old.Exists && digestOf(old.Bytes, old.ContentType) == values[change.Key].digest {
			outdated = append(outdated, change.Key)
		}
	}
	slices.Sort(outdated)
	return slices.Compact(outdated), nil
}

// history returns the changes of some keys from the store's journal. It returns nil if the store has no journal.
func (s *source) history(ctx context.Context, takes func(key string) bool) (*journal.History, error) {
	files := journal.Beside(s.Info().Path)
	history, err := journal.Read(ctx, files, s.Store, s.Cursor(), journal.Query{Takes: takes})
	if errors.Is(err, journal.ErrNotCovered) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return history, nil
}

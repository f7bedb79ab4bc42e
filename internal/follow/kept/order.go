package kept

import (
	"context"
	"slices"

	"github.com/typedfold/fold/runtime/store"
)

// This file has what a store contributes to the proof that it has missed nothing after a log's first mortal message.
// See eviction.FirstMortal.

// LostInOrder returns the prefixes of the tables whose rows can be missed only by the eviction of a log's oldest
// messages. hasTTLs is true if messages can also expire by themselves, which a table that outlives TTLs may miss at any
// revision.
func LostInOrder(tables []Table, hasTTLs bool) (prefixes []string) {
	for _, t := range tables {
		sharesKeys := func(other Table) bool {
			return other.OutlivesTTLs && len(Overlap([]string{t.Prefix}, []string{other.Prefix})) > 0
		}
		if !hasTTLs || !slices.ContainsFunc(tables, sharesKeys) {
			prefixes = append(prefixes, t.Prefix)
		}
	}
	return prefixes
}

// OldestMortal returns the lowest revision, from a given one on, of a confirmed row that does not have the TTL "never".
// It returns 0 if the store has none.
func OldestMortal(ctx context.Context, g store.Getter, from uint64) (oldest uint64, _ error) {
	err := EachRecord(ctx, g, "", "", func(storeKey, raw []byte) (bool, error) {
		r, err := store.ParseRecord(raw)
		isOlder := r.Version.Seq() >= max(from, 1) && (oldest == 0 || r.Version.Seq() < oldest)
		if err != nil || !isOlder {
			return true, err
		}
		row, err := Read(g, store.NATSKey(storeKey), 0)
		if row != nil && row.TTL >= 0 && !row.Unconfirmed {
			oldest = row.Revision
		}
		return true, err
	})
	return oldest, err
}

package kept

import (
	"context"
	"maps"
	"math"
	"slices"

	"github.com/typedfold/fold/runtime/store"
)

// This file infers what a store may have missed from its rows. A store of an earlier release records only that it may
// lack updates up to the log's end at its first load, although it has loaded many of them:
//
//	revision 1   a = 1   evicted before the store began
//	revision 2   b = 1   its oldest row
//	revision 3   c = 1   ◄ the end of its first load
//
// If the store has no row c, it has applied a delete. Limits evict in order, so to miss revision 3 it would have had to
// miss b as well, or to mark b as unconfirmed.

// Oldest has the revision of the oldest row that gives such a proof, for the prefix of each table.
type Oldest map[string]uint64

// Note adds a row of a store with some kept tables.
func (o Oldest) Note(tables []Table, row *Row) {
	proves := row.Revision != 0 && !row.Unconfirmed && row.TTL >= 0
	for _, t := range tables {
		if proves && o.wouldLower(t.Prefix, row.Revision) && t.Owns(row.Key) {
			o[t.Prefix] = row.Revision
		}
	}
}

func (o Oldest) wouldLower(prefix string, revision uint64) bool {
	oldest, found := o[prefix]
	return !found || revision < oldest
}

// ReadOldest returns the Oldest of a store. The rows up to the revision after don't count.
func ReadOldest(ctx context.Context, g store.Getter, tables []Table, after uint64) (Oldest, error) {
	byPrefix := map[string][]Table{}
	for _, t := range tables {
		byPrefix[t.Prefix] = append(byPrefix[t.Prefix], t)
	}

	o := Oldest{}
	for prefix, tables := range byPrefix {
		err := EachRecord(ctx, g, prefix, "", func(storeKey, raw []byte) (bool, error) {
			r, err := store.ParseRecord(raw)
			if err != nil || r.Version.Seq() <= after || !o.wouldLower(prefix, r.Version.Seq()) {
				return true, err
			}
			row, err := Read(g, store.NATSKey(storeKey), 0)
			if row != nil {
				o.Note(tables, row)
			}
			return true, err
		})
		if err != nil {
			return nil, err
		}
	}
	return o, nil
}

// Narrow leaves out of m what the rows rule out. They say nothing about the revisions after asOf.
func (o Oldest) Narrow(m Missed, asOf uint64) Missed {
	for _, prefix := range slices.Sorted(maps.Keys(o)) {
		m = m.Under([]string{prefix}, AtFirstLoad(min(o[prefix]-1, asOf)).Lose(asOf, math.MaxUint64).Gaps)
	}
	return m
}

// LostInOrder returns the tables whose rows can be missed only by the eviction of a log's oldest messages. hasTTLs is
// true if messages can also expire by themselves, which a table that outlives TTLs may miss at any revision.
func LostInOrder(tables []Table, hasTTLs bool) []Table {
	return slices.DeleteFunc(slices.Clone(tables), func(t Table) bool {
		sharesKeys := func(other Table) bool {
			return other.OutlivesTTLs && len(Overlap([]string{t.Prefix}, []string{other.Prefix})) > 0
		}
		return hasTTLs && slices.ContainsFunc(tables, sharesKeys)
	})
}

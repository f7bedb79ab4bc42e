package kept

import (
	"cmp"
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
// If the store has no row c, it has applied a delete. Limits evict in order, so the log had revision 3 when the store
// loaded b. That does not hold if the store, or one that it was copied from, has had a loss since. Unconfirmed rows are
// the sign of that.

// Witnesses selects the rows that give such a proof.
type Witnesses struct {
	// Tables are those of LostInOrder.
	Tables []Table
	// Only the revisions after After, up to UpTo, count.
	After, UpTo uint64
}

func (w Witnesses) inRange(revision uint64) bool { return w.After < revision && revision <= w.UpTo }

// has reports whether a row is a witness. One that never expires is not, since later ones may be evicted before it.
func (w Witnesses) has(row *Row) bool {
	owns := func(t Table) bool { return t.Owns(row.Key) }
	return w.inRange(row.Revision) && row.TTL >= 0 && !row.Unconfirmed && slices.ContainsFunc(w.Tables, owns)
}

// Oldest has, for the prefixes of some tables, a revision from which a store has missed nothing in its first load.
type Oldest map[string]uint64

// Read returns the oldest witness of a store under the prefix of each table.
func (w Witnesses) Read(ctx context.Context, g store.Getter) (Oldest, error) {
	byPrefix := map[string][]Table{}
	for _, t := range w.Tables {
		byPrefix[t.Prefix] = append(byPrefix[t.Prefix], t)
	}

	oldest := Oldest{}
	for prefix, tables := range byPrefix {
		older := Witnesses{Tables: tables, After: w.After, UpTo: w.UpTo}
		err := EachRecord(ctx, g, prefix, "", func(storeKey, raw []byte) (bool, error) {
			r, err := store.ParseRecord(raw)
			if err != nil || !older.inRange(r.Version.Seq()) {
				return true, err
			}
			row, err := Read(g, store.NATSKey(storeKey), 0)
			if row != nil && older.has(row) {
				oldest[prefix], older.UpTo = row.Revision, row.Revision-1
			}
			return true, err
		})
		if err != nil {
			return nil, err
		}
	}
	return oldest, nil
}

// Senders has the revision of the oldest witness in the pages of each peer of that release. Any of them may answer for
// a page, and one that began early proves nothing about the pages of another.
type Senders map[string]uint64

const noWitness = math.MaxUint64

// NotePage adds a page. An unconfirmed row or an unknown sender voids the proof.
func (w Witnesses) NotePage(s Senders, page *Page) {
	isMarked := func(row PageRow) bool { return row.Unconfirmed }
	if page.Sender == "" || slices.ContainsFunc(page.Rows, isMarked) {
		s[""] = noWitness
		return
	}
	oldest := cmp.Or(s[page.Sender], noWitness)
	for i := range page.Rows {
		if row := &page.Rows[i].Row; row.Revision < oldest && w.has(row) {
			oldest = row.Revision
		}
	}
	s[page.Sender] = oldest
}

// OfAll returns what holds for a store that has taken all those pages.
func (w Witnesses) OfAll(s Senders) Oldest {
	oldest := Oldest{}
	for _, revision := range s {
		if revision == noWitness {
			return nil
		}
		for _, t := range w.Tables {
			oldest[t.Prefix] = max(oldest[t.Prefix], revision)
		}
	}
	return oldest
}

// Narrow leaves out of m what o rules out. It says nothing about the revisions after asOf.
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

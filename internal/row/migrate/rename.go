package migrate

import (
	"context"
	"maps"
	"slices"

	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/store"
)

// A store names a table's records after its message. A new table that takes the keys of exactly one removed table is
// that table under another name. It takes over the records, and is then compared with them like any other release.
//
// The new name may be that of a stored table with other keys, as at the end of a change of the key pattern. The records
// of that table are then set aside. It counts as removed, so its secrets are still erased and a rollback finds it.

// noRecords is a name under which no store has records.
const noRecords = "(none)"

// asideName returns the name of a table's records after another table has taken its name.
func asideName(r metaRecord) string { return r.message + "@" + digest(r.value, "")[:8] }

// FormerNames returns the stored name of each renamed table's message, by its new name. A new table that has the former
// name of a renamed one is listed too, with a name that has no records.
func FormerNames(ctx context.Context, g store.Getter, tables []Table) (map[string]string, error) {
	former, _, err := predecessors(ctx, g, tables)
	return former, err
}

// predecessors is FormerNames. It also returns a conflict for each other table that shares keys with a removed one.
func predecessors(ctx context.Context, g store.Getter, tables []Table) (map[string]string, []Conflict, error) {
	records, err := unregistered(ctx, g, store.MetaSchema, tables)
	if err != nil {
		return nil, nil, err
	}

	hasRecord := map[string]bool{}
	otherKeys := map[string]bool{} // the record under the table's name has none of its keys
	for _, t := range tables {
		name := string(t.Codec.Schema.Message)
		own, err := store.Meta(g, store.MetaSchema+name)
		if err != nil {
			return nil, nil, err
		}

		hasRecord[name] = own != nil
		if _, shares := schema.OverlapRecord(string(own), t.Codec.Schema); own != nil && !shares {
			otherKeys[name] = true
			records = append(records, metaRecord{name, string(own)})
		}
	}

	type overlap struct {
		table        Table
		name, former string
	}
	var overlaps []overlap
	ofTable, ofRecord := map[string]int{}, map[string]int{} // the numbers of overlaps
	for _, r := range records {
		for _, t := range tables {
			if _, ok := schema.OverlapRecord(r.value, t.Codec.Schema); ok {
				name := string(t.Codec.Schema.Message)
				overlaps = append(overlaps, overlap{t, name, r.message})
				ofTable[name]++
				ofRecord[r.message]++
			}
		}
	}

	former := map[string]string{}
	var conflicts []Conflict
	for _, o := range overlaps {
		oneToOne := ofTable[o.name] == 1 && ofRecord[o.former] == 1
		// A table that stays can't take the keys of another that stays. That is more likely a mistake than two renames.
		replacesOtherKeys := otherKeys[o.name] && !otherKeys[o.former]
		nameIsFree := !hasRecord[o.name] || replacesOtherKeys
		if oneToOne && nameIsFree {
			former[o.name] = o.former
			if otherKeys[o.former] && ofTable[o.former] == 0 {
				former[o.former] = noRecords
			}
			continue
		}
		if otherKeys[o.name] && otherKeys[o.former] { // the comparison with its own record refuses it
			continue
		}

		p, err := planTable(ctx, g, o.table, o.former)
		if err != nil {
			return nil, nil, err
		}
		conflicts = append(conflicts, p.conflict())
	}
	return former, conflicts, nil
}

// recordNames returns the names of the records that stay with a table when it is renamed.
func recordNames(message string) []string {
	names := []string{index.RulesMark(message)}
	for _, kind := range []string{store.MetaSchema, metaFields, metaEarlier, MetaOwned, rowcodec.MetaSecret} {
		names = append(names, kind+message)
	}
	return names
}

// moves returns the new name of each stored table that gets one, by its stored name.
func moves(g store.Getter, plans []*tablePlan) (map[string]string, error) {
	to := map[string]string{}
	for _, p := range plans {
		if p.storedAs != p.message() && p.storedAs != noRecords {
			to[p.storedAs] = p.message()
		}
	}

	for _, name := range slices.Collect(maps.Values(to)) {
		record, err := store.Meta(g, store.MetaSchema+name)
		if err != nil {
			return nil, err
		}
		if record != nil && to[name] == "" {
			to[name] = asideName(metaRecord{name, string(record)})
		}
	}
	return to, nil
}

// moveRecords gives the records of renamed tables their new names, in one commit. It removes their row counts and index
// marks, so the start counts the rows and builds the indexes again.
func (m *Migration) moveRecords(ctx context.Context, plans []*tablePlan) error {
	to, err := moves(m.Store, plans)
	if err != nil || len(to) == 0 {
		return err
	}

	var ops, writes []store.Op // the writes come last, since a name may be both given up and taken
	for _, from := range slices.Sorted(maps.Keys(to)) {
		targets := recordNames(to[from])
		for i, name := range recordNames(from) {
			value, err := store.Meta(m.Store, name)
			if err != nil {
				return err
			}
			ops = append(ops, store.Op{Key: store.MetaKey(name), Delete: true})
			writes = append(writes, store.Op{Key: store.MetaKey(targets[i]), Value: value, Delete: value == nil})
		}

		ops = append(ops, store.Op{Key: store.MetaKey(rowcodec.MetaCount + from), Delete: true})
		ops = layout.AppendDropCheckpoints(layout.AppendDropCheckpoints(ops, from), to[from])
		if ops, err = appendDropMarks(ctx, m.Store, ops, from); err != nil {
			return err
		}
		m.Log.Info("fold: table renamed", "from", from, "to", to[from])
	}
	return m.Store.Apply(ctx, &store.Batch{Ops: append(ops, writes...)}, m.Store.Cursor())
}

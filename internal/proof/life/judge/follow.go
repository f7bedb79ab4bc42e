package judge

import (
	"fmt"
	"maps"
	"slices"

	"github.com/typedfold/fold/internal/proof/life/record"
)

// followedMapsEqualTheTables compares each snapshot with the map as it was just afterwards. Follow runs before the
// commit, so the map may have revisions beyond the cursor. A repair's changes don't show that by their revisions.
func followedMapsEqualTheTables(h *history, result *Result) {
	for _, p := range h.processes {
		for _, v := range p.views {
			tables, kept := byKey(v.Pairs.Tables), byKey(v.Pairs.Map)
			if len(tables) > 0 {
				result.Cases++
			}
			keys := maps.Keys(byKey(slices.Concat(v.Pairs.Tables, v.Pairs.Map)))
			for _, key := range slices.Sorted(keys) {
				row, entry := tables[key], kept[key]
				equal := row == entry || row.Rev == 0 && entry.Deleted
				if !equal && entry.Rev <= v.Cursor && !p.mayShowPart(v) {
					result.fail("%s %s: at cursor %d, %s is %s in the table, and %s in the map",
						clock(v.End), p, v.Cursor, key, describe(row), describe(entry))
				}
			}
		}
	}
}

// followedBatchesAreWhole checks that the two rows of each pair have one stamp in the map, or are both gone.
func followedBatchesAreWhole(h *history, result *Result) {
	for _, p := range h.processes {
		for _, v := range p.views {
			if !v.Hydrated {
				continue
			}
			kept := byKey(v.Pairs.Map)
			for id := range record.PairCount {
				left, right := kept[fmt.Sprint("left.", id)], kept[fmt.Sprint("right.", id)]
				if left.Stamp != "" {
					result.Cases++
				}
				if left.Stamp != right.Stamp && !p.mayShowPart(v) {
					result.fail("%s %s: in the map, pair %d is %s on the left, and %s on the right",
						clock(v.End), p, id, describe(left), describe(right))
				}
			}
		}
	}
}

// followFaults checks that each node's map equals its tables, without an exception.
func (e Ending) followFaults() (faults []string) {
	for _, n := range e.Nodes {
		kept := slices.DeleteFunc(slices.Clone(n.Pairs.Map), func(row record.Row) bool { return row.Deleted })
		if d := difference(byKey(n.Pairs.Tables), nil, kept); d != "" {
			faults = append(faults, fmt.Sprintf("the map of %s differs from the tables: %s", n.Process, d))
		}
	}
	return faults
}

func byKey(rows []record.Row) map[string]record.Row {
	keyed := map[string]record.Row{}
	for _, row := range rows {
		keyed[row.Key] = row
	}
	return keyed
}

func describe(row record.Row) string {
	switch {
	case row.Deleted:
		return fmt.Sprintf("deleted at revision %d", row.Rev)
	case row.Key == "":
		return "absent"
	}
	return fmt.Sprintf("%q at revision %d", row.Stamp, row.Rev)
}

package journal

import (
	"fmt"
	"strings"
	"testing"
)

func TestUntie(t *testing.T) {
	type change struct {
		key string
		// batch is the first revision of its batch, or 0 if the node may have missed the writes after revision 0.
		batch, revision uint64
	}
	transfer := []change{{"a", 1, 1}, {"b", 1, 2}}
	chain := []change{{"a", 1, 1}, {"b", 1, 2}, {"b", 3, 3}, {"c", 3, 4}}
	missed := []change{{"a", 1, 1}, {"b", 0, 5}}
	hidden := []change{{"a", 1, 1}, {"b", 0, 5}, {"c", 0, 6}}
	type cuts map[string]uint64
	for name, c := range map[string]struct {
		changes []change
		// writes has the first revision that is undone, and has the one whose earlier value a row has already.
		writes, has cuts
		limit       int
		want        string
	}{
		"whole":               {transfer, cuts{"a": 1, "b": 2}, nil, 2, "ab; groups ab"},
		"half":                {transfer, cuts{"a": 1}, nil, 2, "; groups"},
		"the other half":      {transfer, cuts{"a": 1}, cuts{"b": 2}, 2, "a; groups"},
		"a chain":             {chain, cuts{"a": 1, "b": 2, "c": 4}, nil, 3, "abc; groups abc"},
		"a chain's end":       {chain, cuts{"b": 3, "c": 4}, nil, 3, "bc; groups bc"},
		"a broken chain":      {chain, cuts{"a": 1, "b": 2}, nil, 3, "; groups"},
		"a chain too long":    {chain, cuts{"a": 1, "b": 2, "c": 4}, nil, 2, "; groups"},
		"equal by accident":   {chain, cuts{"a": 1}, cuts{"b": 2}, 3, "; groups"},
		"through such a row":  {chain, cuts{"a": 1, "c": 4}, cuts{"b": 2}, 3, "ac; groups ac"},
		"a missing row":       {transfer[:1], cuts{"a": 1}, nil, 2, "; groups"},
		"a missed row":        {missed, cuts{"a": 1, "b": 5}, nil, 2, "ab; groups ab"},
		"only the missed row": {missed, cuts{"b": 5}, nil, 2, "; groups"},
		"both that may be it": {hidden, cuts{"a": 1, "b": 5, "c": 6}, nil, 3, "abc; groups"},
		"one that may be it":  {hidden, cuts{"a": 1, "b": 5}, nil, 3, "b; groups"},
	} {
		var rows []*tiedRow
		var batches []*tiedBatch
		for _, change := range c.changes {
			if len(rows) == 0 || rows[len(rows)-1].key != change.key {
				r := &tiedRow{key: change.key, writes: c.writes[change.key] != 0}
				if cut := c.writes[r.key] + c.has[r.key]; cut != 0 {
					r.cuts = []uint64{cut}
				}
				rows = append(rows, r)
			}
			r := rows[len(rows)-1]
			if change.batch == 0 {
				r.links = append(r.links, link{revision: change.revision})
				continue
			}
			if change.batch == change.revision {
				batches = append(batches, &tiedBatch{First: change.batch, Len: 2, missing: 2})
			}
			b := batches[len(batches)-1]
			b.missing--
			b.join(member{r, change.revision})
		}

		groups := untie(rows, batches, c.limit)
		written := func(rows []*tiedRow) (keys string) {
			for _, r := range rows {
				if r.writes {
					keys += r.key
				}
			}
			return keys
		}
		var got strings.Builder
		fmt.Fprint(&got, written(rows), "; groups")
		for _, group := range groups {
			fmt.Fprint(&got, " ", written(group))
		}
		if got.String() != c.want {
			t.Errorf("%s: writes %q, want %q", name, got.String(), c.want)
		}
	}
}

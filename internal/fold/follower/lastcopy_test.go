package follower

import (
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

func TestRowsAreWrittenBack(t *testing.T) {
	tenant := testkit.Value(kv.Prefixes("route.acme."))
	for name, c := range map[string]struct {
		rows          fateCounts
		want, wantAll bool
	}{
		"an empty bucket":               {fateCounts{rowLost: 12}, false, false},
		"an earlier backup":             {fateCounts{rowLost: 1, rowKept: 11}, false, false},
		"a backup with all rows":        {fateCounts{rowKept: 12}, true, true},
		"busy writers":                  {fateCounts{rowLost: 1, rowChanged: 11}, false, false},
		"a writer that repeats one row": {fateCounts{rowLost: 1, rowRepeated: 1, rowChanged: 5}, false, false},
		"written back":                  {fateCounts{rowKept: 2, rowRepeated: 8, rowChanged: 2}, true, true},
		"written back by a newer node":  {fateCounts{rowLost: 3, rowRepeated: 7, rowChanged: 2}, true, false},
	} {
		got, gotAll := c.rows.areWrittenBack(tenant), c.rows.areWrittenBack(kv.AllKeys())
		if got != c.want || gotAll != c.wantAll {
			t.Errorf("%s: got %t under a scope and %t without, want %t and %t", name, got, gotAll, c.want, c.wantAll)
		}
	}
}

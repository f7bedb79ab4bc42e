package kept

import (
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// tableUnder returns a table that owns the keys with a prefix, except those that end with "-other".
func tableUnder(prefix string) Table {
	owns := func(key string) bool { return strings.HasPrefix(key, prefix) && !strings.HasSuffix(key, "-other") }
	return Table{Prefix: prefix, Owns: owns}
}

func TestOnlyAConfirmedMortalRowOfATableIsItsOldest(t *testing.T) {
	from := supplierOf(t, 1, "a.1-other", "a.marked", "a.never", "a.z", "a.b", "c.1", "b.1")
	never := kv.Update{Op: kv.OpPut, Key: "a.never", Version: kv.Revision(3), TTL: -1}
	s := apply(t, from, store.Batch{Ops: []store.Op{
		{Key: store.AppendKey(nil, store.SpaceUnconfirmed, "a.marked"), Value: []byte{}}, store.TTLOp(&never),
	}})

	tables := []Table{tableUnder("a."), tableUnder("b."), tableUnder("empty.")}
	checkEqual(t, "all rows", testkit.Value(ReadOldest(t.Context(), s, tables, 0)), Oldest{"a.": 4, "b.": 7})
	checkEqual(t, "after revision 4", testkit.Value(ReadOldest(t.Context(), s, tables, 4)), Oldest{"a.": 5, "b.": 7})

	imported := Oldest{}
	imported.Note(tables, &Row{Key: "a.imported"})
	checkEqual(t, "a row without a revision", imported, Oldest{})
}

func TestTheOldestRowsNarrowOnlyTheGapsThatTheyKnowOf(t *testing.T) {
	got := Oldest{"a.": 4, "b.": 12}.Narrow(AtFirstLoad(9).Lose(10, 15), 9)
	later := Range{10, 15}
	for prefix, want := range map[string]Gaps{
		"a.": {Before: 3, Revisions: Revisions{{0, 3}, later}},
		"b.": {Before: 9, Revisions: Revisions{{0, 9}, later}},
		"c.": {Before: 9, Revisions: Revisions{{0, 9}, later}},
	} {
		checkEqual(t, "the gaps under "+prefix, got.Over(prefix), want)
	}
}

func TestATableThatOutlivesTTLsIsNotLostInOrder(t *testing.T) {
	tables := []Table{{Prefix: "a."}, {Prefix: "a.b.", OutlivesTTLs: true}, {Prefix: "a.b.c."}, {Prefix: "d."}}
	checkEqual(t, "without TTLs", LostInOrder(tables, false), tables)
	checkEqual(t, "with TTLs", LostInOrder(tables, true), tables[3:])
}

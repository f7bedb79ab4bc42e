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

	w := Witnesses{Tables: []Table{tableUnder("a."), tableUnder("b."), tableUnder("empty.")}, UpTo: 7}
	checkEqual(t, "all rows", testkit.Value(w.Read(t.Context(), s)), Oldest{"a.": 4, "b.": 7})
	w.After, w.UpTo = 4, 6
	checkEqual(t, "revisions 5 and 6", testkit.Value(w.Read(t.Context(), s)), Oldest{"a.": 5})
}

func TestEachSenderNeedsAWitnessOfItsOwn(t *testing.T) {
	row := func(key string, revision uint64) PageRow { return PageRow{Row: Row{Key: key, Revision: revision}} }
	from := func(sender string, rows ...PageRow) Page { return Page{Sender: sender, Rows: rows} }
	marked := PageRow{Row: Row{Key: "a.marked", Revision: 6, Unconfirmed: true}}
	first := from("p", row("a.imported", 0), row("a.1-other", 1), row("a.2", 5), row("a.3", 3))
	for name, c := range map[string]struct {
		pages []Page
		want  Oldest
	}{
		"one peer":                   {[]Page{first, from("p", row("a.4", 8)), from("p")}, Oldest{"a.": 3}},
		"a peer that began later":    {[]Page{first, from("q", row("a.4", 8)), first}, Oldest{"a.": 8}},
		"a peer without a witness":   {[]Page{first, from("q")}, nil},
		"a peer that has had a loss": {[]Page{first, from("p", row("a.4", 2), marked), first}, nil},
		"several services":           {[]Page{from("", first.Rows...)}, nil},
	} {
		w, senders := Witnesses{Tables: []Table{tableUnder("a.")}, UpTo: 9}, Senders{}
		for _, page := range c.pages {
			w.NotePage(senders, &page)
		}
		checkEqual(t, name, w.OfAll(senders), c.want)
	}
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

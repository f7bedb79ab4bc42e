package journal

import (
	"slices"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

func TestTableMatches(t *testing.T) {
	for _, c := range []struct {
		pattern, key string
		want         bool
	}{
		{"a.{x.y}.b", "a.1.b", true}, {"a.{x.y}.b", "a.1.c", false}, {"a.{x}", "a.1.2", false}, {"a.{x}", "a", false},
		{"a.{x...}", "a.1.2", true}, {"a.{x...}", "a", false}, {"a", "a", true}, {"a", "ab", false},
	} {
		if got := (&Table{Pattern: c.pattern}).Matches(c.key); got != c.want {
			t.Errorf("%q matches %q: %v", c.pattern, c.key, got)
		}
	}
}

func TestRenamedVariableKeepsItsJournal(t *testing.T) {
	w := &Writer{cfg: Config{Tables: []Table{{Pattern: "a.{new}"}}}}
	testkit.Must(t, w.adoptTables(&header{Tables: []Table{{Pattern: "a.{old}"}}}))
	if got := w.cfg.Tables; len(got) != 1 || got[0] != (Table{Pattern: "a.{new}"}) {
		t.Errorf("the tables are %+v", got)
	}
}

// An earlier version left the old value out. A revert must not take that for a row that did not exist.
func TestAuditEntryOfAnEarlierVersionIsErased(t *testing.T) {
	r := record{body: appendText(appendNumbers(nil, 1, flagRepaired, 7, 7, 0), "a")}
	for e := range r.entries() {
		if e.Key != "a" || !e.erases() {
			t.Errorf("the entry is %+v", e)
		}
	}
}

func TestAuditEntryThatAnEarlierVersionRewroteKeepsItsValue(t *testing.T) {
	r := record{body: appendEntry(nil, &Entry{Key: "a", Op: kv.OpDelete, Repaired: true, Old: Value{Exists: true}})}
	r.body[1] &^= flagRepairedWithOld
	if all := slices.Collect(r.entries()); len(all) != 1 || all[0].erases() {
		t.Errorf("the entries are %+v", all)
	}
}

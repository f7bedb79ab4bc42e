package shares

import "testing"

func TestJudgeOneKey(t *testing.T) {
	rejected := Contested{Newest: 9, Accepted: 3, Rejected: true}
	expired := Contested{Newest: 9}
	lastGood := func(revision uint64) Served {
		return Served{Revision: revision, Rejected: true, HasTable: true, Keeps: true}
	}
	row := func(revision uint64) Served { return Served{Revision: revision, HasTable: true, Keeps: true} }

	for name, c := range map[string]struct {
		key   Contested
		peers []Served
		want  outcome
	}{
		"no peer":                     {rejected, nil, asPlanned},
		"the same last good value":    {rejected, []Served{lastGood(3), lastGood(0)}, asPlanned},
		"a newer last good value":     {rejected, []Served{lastGood(5)}, rivalHasMore},
		"an older peer's row":         {rejected, []Served{row(5)}, rivalHasMore},
		"a peer accepts it":           {rejected, []Served{lastGood(5), row(9)}, writeNewest},
		"a peer only stores it":       {rejected, []Served{{Revision: 9}}, asPlanned},
		"nobody has the table":        {expired, []Served{{Revision: 9}}, noTable},
		"its table drops rows":        {expired, []Served{{HasTable: true}}, asPlanned},
		"its table keeps rows":        {expired, []Served{row(5)}, writeNewest},
		"its table's node rejects it": {expired, []Served{lastGood(5)}, rivalHasMore},
	} {
		if got, _ := judge(c.key, c.peers); got != c.want {
			t.Errorf("%s: got the outcome %d, want %d", name, got, c.want)
		}
	}
}

func TestOnlyARivalThatHasEverythingIsBetter(t *testing.T) {
	own := waiting("own", "", 9)
	keys := []Contested{{Key: "a", Newest: 8, Rejected: true}, {Key: "b", Newest: 9, Accepted: 2, Rejected: true}}
	rejects := func(count uint64) func(*Node) { return func(n *Node) { n.Rejected = count } }

	for name, c := range map[string]struct {
		peer       Node
		lastGoodB  uint64
		wantBetter bool
	}{
		"as far":             {waiting("n", "", 9, rejects(2)), 2, true},
		"older":              {waiting("n", "", 8, rejects(2)), 2, false},
		"narrower":           {waiting("n", "a,b", 9, rejects(2)), 2, false},
		"in memory":          {waiting("n", "", 9, rejects(2), inMemory), 2, false},
		"lacks a row":        {waiting("n", "", 9, rejects(2)), 0, false},
		"rejects other keys": {waiting("n", "", 9, rejects(3)), 2, false},
	} {
		served := [][]Served{
			{{Revision: 1, Rejected: true, HasTable: true}},
			{{Revision: c.lastGoodB, Rejected: true, HasTable: true}},
		}
		got := Divide(surveyOf(own, c.peer), Progress{}).Judge(own, keys, []Node{c.peer}, served)

		wantNames(t, name, got.Rivals, "n")
		if isBetter := got.Better != nil; isBetter != c.wantBetter {
			t.Errorf("%s: the peer is better: got %t, want %t", name, isBetter, c.wantBetter)
		}
	}
}

package kept

import "testing"

func TestOnlyWhatNoPeerRejectsIsLost(t *testing.T) {
	row := func(key string, revision uint64, rejected bool) PageRow {
		return PageRow{Key: key, Revision: revision, Rejected: rejected}
	}
	acceptsBoth := []PageRow{row("a", 1, false), row("b", 2, false)}
	for name, c := range map[string]struct {
		peers [][]PageRow
		want  uint64
	}{
		"no peer":                {nil, 0},
		"two accept both":        {[][]PageRow{acceptsBoth, acceptsBoth}, 100},
		"each has one":           {[][]PageRow{acceptsBoth[:1], acceptsBoth[1:]}, 100},
		"another revision":       {[][]PageRow{{row("a", 3, false), row("b", 2, false)}}, 50},
		"another key":            {[][]PageRow{{row("c", 0, false)}}, 0},
		"the first rejects one":  {[][]PageRow{{row("a", 1, true)}, acceptsBoth}, 50},
		"the second rejects one": {[][]PageRow{acceptsBoth, {row("a", 1, true)}}, 50},
	} {
		v := NewVerdicts(map[string]uint64{"a": 1, "b": 2})
		for _, rows := range c.peers {
			v.Add(&Page{Rows: rows})
		}
		if got := v.Lost(100); got != c.want {
			t.Errorf("%s: %d of 100 rows are lost, want %d", name, got, c.want)
		}
	}
}

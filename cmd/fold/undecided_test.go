package main

import (
	"strings"
	"testing"

	"github.com/typedfold/fold/runtime/fleet"
)

func TestVerifyAdvisesNeitherSideOnAnUndecidedKey(t *testing.T) {
	var out strings.Builder
	p := &program{env: func(string) string { return "" }}
	p.printComparison(&out, &fleet.Comparison{
		Compared: []fleet.Node{{Name: "a"}, {Name: "b"}, {Name: "c"}},
		Differences: []fleet.Difference{
			{Key: "route.t.x", Nodes: []string{"c"}, Have: 3, Undecided: true},
			{Key: "route.t.x", Nodes: []string{"a", "b"}, Undecided: true},
		},
	})

	holdsAll(t, out.String(), "undecided: revision 3, on c", "undecided: no row, on a", "replace no store yet",
		"find out whether it should exist")
	for _, advice := range []string{"restore-bucket", "replace the stores", "the other keys"} {
		if strings.Contains(out.String(), advice) {
			t.Errorf("got the advice %q in\n%s", advice, &out)
		}
	}
}

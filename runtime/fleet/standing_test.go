package fleet

import (
	"testing"

	"github.com/typedfold/fold/internal/fold/shares"
)

// A node of release cb018b28 gives no account. It is never a witness, and is complete only if its coverage says so.
func TestTheAccountOfAnEarlierRelease(t *testing.T) {
	for name, c := range map[string]struct {
		coverage    *coverage
		problems    []string
		wantMayLack bool
	}{
		"complete":         {&coverage{Log: 1, Settled: 9}, nil, false},
		"no coverage":      {nil, nil, true},
		"missed updates":   {&coverage{Log: 1, Settled: 9, MissedTo: 3}, nil, true},
		"unconfirmed rows": {&coverage{Log: 1, Settled: 9}, []string{"FoldUnconfirmed"}, true},
	} {
		a := answer{Node: Node{Applied: 9, Problems: c.problems}, Coverage: c.coverage}
		a.Node.completeOlder()
		var got shares.Node
		addAccount(&got, &a)

		want := shares.Account{LastRevision: 9, MayLack: c.wantMayLack}
		if !got.Older || got.Applied != 9 || got.Account != want {
			t.Errorf("%s: got %+v, want an older node at revision 9 with the account %+v", name, got, want)
		}
	}
}

package index

import (
	"testing"

	"github.com/typedfold/fold/internal/row/resident"
	"github.com/typedfold/fold/internal/testkit"
)

// A batch begins after the lookup has, and the lookup reads the slot between the batch's two writes.
func TestALookupSeesNoHalfOfAMove(t *testing.T) {
	type write struct{ old, now any }
	take, give := write{old: "first row"}, write{now: "second row"}
	for name, batch := range map[string][2]write{"take first": {take, give}, "give first": {give, take}} {
		var gate resident.Gate
		var held any = "first row"
		halfway := make(chan any)
		move := func() {
			held = replaceRow(held, batch[0].old, batch[0].now)
			halfway <- held
			held = replaceRow(held, batch[1].old, batch[1].now)
		}
		begun := false
		got := onlyRow(&gate, func() any {
			if begun {
				return held
			}
			begun = true
			go gate.Change(move)
			return testkit.Receive(t, "the first write", halfway)
		})
		if got != "second row" {
			t.Errorf("%s: the lookup finds %v", name, got)
		}
	}
}

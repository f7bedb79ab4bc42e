package projection

import (
	"maps"
	"testing"
)

func TestATableMayTakeTheNameThatAnotherGivesUp(t *testing.T) {
	former := map[string]string{"OldItem": "Item", "Item": "ItemV2"}
	want := map[string]int{"OldItem": 1, "Item": 2, "Other": 3}

	for range 100 { // in each order of the map
		got := map[string]int{"Item": 1, "ItemV2": 2, "Other": 3}
		renameKeys(got, former)

		if !maps.Equal(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
	}
}

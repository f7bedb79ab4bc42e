package migrate

import (
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	unindexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/unindexed/v1"
)

func TestTooManyLost(t *testing.T) {
	for _, c := range []struct {
		lost, accepted uint64
		want           bool
	}{
		{0, 0, false}, {9, 9, false}, {10, 10, true},
		{10, 33, true}, {10, 34, false}, {30, 100, true}, {29, 100, false},
	} {
		if got := TooManyLost(c.lost, c.accepted); got != c.want {
			t.Errorf("%d of %d rows are too many: got %t, want %t", c.lost, c.accepted, got, c.want)
		}
	}
}

func TestFormatOfLostRows(t *testing.T) {
	op := LostOp("t.Row", 300)
	testkit.Released(t, "the key of a table's lost rows", op.Key, "M.lost.t.Row")
	testkit.Released(t, "a table's lost rows", op.Value, "\xac\x02")
}

func TestScansCountEachLostRowOnce(t *testing.T) {
	s := storeWithRejections(t, 350) // in four commits
	scanRoutes(t, s, nil)
	message := string(new(unindexedv1.Route).ProtoReflect().Descriptor().FullName())
	if got := testkit.Value(LoadLost(s, message)); got != 350 {
		t.Errorf("%d rows are lost, want 350", got)
	}
}

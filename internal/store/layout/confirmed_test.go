package layout_test

import (
	"testing"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
)

func TestFormatOfTheConfirmedRecord(t *testing.T) {
	op := layout.Confirmation{Revision: 20, CompleteTo: 7}.Op()
	testkit.Released(t, "the name of the record confirmed", op.Key, "M.confirmed")
	testkit.Released(t, "the record confirmed", op.Value, "20 7")
}

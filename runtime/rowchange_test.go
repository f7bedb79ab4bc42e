package fold

import (
	"testing"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/schema"
)

func TestWhichEventsChangeARow(t *testing.T) {
	for policy, drops := range map[foldv1.OnAgeOut]bool{foldv1.OnAgeOut_ON_AGE_OUT_KEEP: false, foldv1.OnAgeOut_ON_AGE_OUT_DROP: true} {
		tb := &table{codec: codec{Table: &rowcodec.Table{Schema: &schema.Table{OnAgeOut: policy}}}}
		for op, want := range map[Op]bool{0: false, OpPut: true, OpDelete: true, OpPurge: true, OpAgedOut: drops} {
			if got := tb.changesRow(op); got != want {
				t.Errorf("%v under %v: got %v", op, policy, got)
			}
		}
	}
}

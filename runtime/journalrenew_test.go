package fold_test

import (
	"errors"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// To delete an evicted row, a revert first puts it again. Another writer's put of the same value is not that put.
func TestRevertSparesAnEvictedRowThatIsRenewed(t *testing.T) {
	n := newUndoNode(t, backends[0], kvtest.Limits{Evicts: true}).start()
	good := n.set("z=1")
	n.set("b=2")
	n.log.AgeOut("route.t.b", false)
	n.log.Inject(kvtest.Fault{At: kvtest.PointWrite, Do: func(*kvtest.Log) { n.write("b=2") }})
	r, err := n.routes.Revert(testkit.Context(t), ft.RouteAll(), toRevision(good))
	n.applied()
	if !errors.Is(err, fold.ErrRevertIncomplete) || len(r.Later) != 1 || n.rows() != "b=2 z=1" {
		t.Errorf("%+v, error %v, rows %q", r, err, n.rows())
	}
}

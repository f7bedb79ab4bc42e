package writes

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func TestMassChange(t *testing.T) {
	each := func(n *undoNode, from, to int, node string) {
		for i := from; i < to; i++ {
			n.write(fmt.Sprint("d", i, "=", node))
		}
		synctest.Wait()
	}
	for name, c := range map[string]struct {
		rows   int
		change func(*undoNode)
		want   string
	}{
		"an overwrite of a tenth": {1000, func(n *undoNode) { each(n, 0, 100, "bad") }, "1m 100 0 1000"},
		"less than that":          {1000, func(n *undoNode) { each(n, 0, 99, "bad") }, ""},
		"the same values":         {1000, func(n *undoNode) { each(n, 0, 1000, "good") }, ""},
		"new rows":                {100, func(n *undoNode) { each(n, 100, 1000, "new") }, ""},
		"a small table":           {19, func(n *undoNode) { each(n, 0, 19, "bad") }, ""},
		"a few busy rows": {1000, func(n *undoNode) {
			for i := range 100 {
				each(n, 0, 10, fmt.Sprint(i))
			}
		}, ""},
		"22 deletes a minute": {4300, func(n *undoNode) {
			for i := range 20 {
				time.Sleep(61 * time.Second)
				each(n, 22*i, 22*i+22, "")
			}
		}, "1h 0 440 4300"},
		"deletes over a day": {1000, func(n *undoNode) {
			for i := range 24 {
				time.Sleep(time.Hour)
				each(n, 30*i, 30*i+15, "")
			}
		}, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newUndoNode(t, rig.Backends[0], kvtest.Limits{})
			each(n, 0, c.rows, "good")
			time.Sleep(7 * 24 * time.Hour)
			n.start()
			synctest.Wait()
			c.change(n)
			time.Sleep(2 * time.Minute) // it is found without a call of Status
			got := ""
			if m := n.Fold.Status().Tables[0].MassChange; m != nil {
				got = fmt.Sprint(m.Within, " ", m.Overwritten, m.Removed, m.Rows)
			}
			rig.WantText(t, name, got, c.want)
		})
	}
	synctest.Test(t, func(t *testing.T) {
		n := newUndoNode(t, rig.Backends[0], kvtest.Limits{})
		each(n, 0, 20_000, "good")
		n.start()
		each(n, 0, 10_000, "bad")
		if s := n.Fold.Status().Tables[0]; s.ChangedMinute < 0.4 || s.ChangedMinute > 0.6 || s.ChangedHour != s.ChangedMinute {
			t.Errorf("half of a large table is estimated at %v and %v", s.ChangedMinute, s.ChangedHour)
		}
	})
}

// The node gets the accident and the ordinary writes of the next hours together.
func TestANodeThatWasDownFindsAMassDeleteInItsBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newUndoNode(t, rig.Backends[1], kvtest.Limits{})
		for i := range 300 {
			n.write(fmt.Sprint("d", i, "=good"))
		}
		time.Sleep(24 * time.Hour)
		n.start()
		synctest.Wait()
		n.write("d299=edited") // its commit stores the count of rows
		n.applied()
		n.Close(t)
		for i := range 200 {
			n.write(fmt.Sprint("d", i, "="))
		}
		for i := range 3 {
			time.Sleep(time.Hour)
			n.write(fmt.Sprint("d", 200+i, "=edited"))
		}
		n.start().applied()
		synctest.Wait()
		if d := n.Fold.Status().Tables[0].MassDelete; d == nil || d.Removed != 200 {
			t.Errorf("the mass delete is %+v", d)
		}
	})
}

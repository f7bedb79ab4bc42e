package recovery

import (
	"testing"

	"github.com/typedfold/fold/internal/fold/shares"
	runtime "github.com/typedfold/fold/runtime"
)

func TestARunWaitsForANodeThatIsStillCatchingUpAfterItsSwitch(t *testing.T) {
	for name, c := range map[string]struct {
		isPermitted, isCatchingUp bool
		wantLeft                  int
	}{
		"after a permit":      {isPermitted: true, isCatchingUp: true, wantLeft: 1},
		"once it is ready":    {isPermitted: true},
		"on a healthy bucket": {isCatchingUp: true},
	} {
		r := &run{result: Result{Permitted: c.isPermitted}}
		r.Status = &runtime.Status{Fleet: &runtime.FleetStatus{Name: "own"}}
		node := shares.Node{Name: "n", Instance: "1", State: shares.Follows, CatchingUp: c.isCatchingUp}
		a := &arrivals{running: map[string]bool{}, arrived: map[string]bool{}}
		if got := len(r.left(shares.Survey{Nodes: []shares.Node{node}}, a)); got != c.wantLeft {
			t.Errorf("%s: the run waits for %d nodes, want %d", name, got, c.wantLeft)
		}
	}
}

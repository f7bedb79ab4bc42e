package recovery

import (
	"testing"

	"github.com/typedfold/fold/internal/fold/shares"
	runtime "github.com/typedfold/fold/runtime"
)

func TestOnlyAPermitMakesARunWaitUntilTheNodesAreReady(t *testing.T) {
	for name, c := range map[string]struct {
		isPermitted, isDryRun, isCatchingUp bool
		want                                int
	}{
		"after a permit":      {isPermitted: true, isCatchingUp: true, want: 1},
		"once it is ready":    {isPermitted: true},
		"in a dry run":        {isPermitted: true, isDryRun: true, isCatchingUp: true},
		"on a healthy bucket": {isCatchingUp: true},
	} {
		r := &run{result: Result{Permitted: c.isPermitted}}
		r.DryRun = c.isDryRun
		s := shares.Survey{Nodes: []shares.Node{{Name: "n", State: shares.Follows, CatchingUp: c.isCatchingUp}}}
		if got := len(r.unready(s)); got != c.want {
			t.Errorf("%s: the run waits for %d nodes, want %d", name, got, c.want)
		}
	}
}

func TestANodeThatHasReachedTheHeadCantFailTheRun(t *testing.T) {
	r := &run{result: Result{Permitted: true}}
	r.Status = &runtime.Status{Fleet: &runtime.FleetStatus{Name: "own"}}
	a := &arrivals{running: map[string]bool{}, arrived: map[string]bool{}}
	for _, state := range []shares.State{shares.Follows, shares.Missing} {
		s := shares.Survey{Nodes: []shares.Node{{Name: "n", Instance: "1", State: state, CatchingUp: true}}}
		if left := r.left(s, a); len(left) > 0 {
			t.Errorf("in state %d, the run depends on %v, want no node", state, shares.Names(left))
		}
		if a.moved.IsZero() {
			t.Errorf("in state %d, the time to become ready has not begun", state)
		}
	}
}

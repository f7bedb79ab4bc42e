package recovery

import (
	"context"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/fold/recovery/ahead"
	"github.com/typedfold/fold/internal/fold/recovery/shares"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

// slowFleet has one node, which is catching up until a certain survey.
type slowFleet struct {
	ahead.Asker
	readyAt, surveys int
	err              error
}

func (f *slowFleet) state() shares.Survey {
	return shares.Survey{Nodes: []shares.Node{{Name: "n", State: shares.Follows, CatchingUp: f.surveys < f.readyAt}}}
}

func (f *slowFleet) Survey(context.Context) (shares.Survey, error) {
	f.surveys++
	return f.state(), f.err
}

func TestARunWaitsAWhileUntilTheNodesAreReady(t *testing.T) {
	const never = math.MaxInt
	for name, c := range map[string]struct {
		isPermitted, isDryRun bool
		fleet                 slowFleet
		wantsWait, wantsNote  bool
	}{
		"ready at once":       {isPermitted: true},
		"ready soon":          {isPermitted: true, fleet: slowFleet{readyAt: 3}, wantsWait: true},
		"in a dry run":        {isPermitted: true, isDryRun: true, fleet: slowFleet{readyAt: never}},
		"on a healthy bucket": {fleet: slowFleet{readyAt: never}},
		"never ready":         {isPermitted: true, fleet: slowFleet{readyAt: never}, wantsWait: true, wantsNote: true},
		"in an outage": {
			isPermitted: true, fleet: slowFleet{readyAt: 3, err: errors.New("no servers")},
			wantsWait: true, wantsNote: true,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := &run{Operator: quietOperator{}, DryRun: c.isDryRun, nodes: &c.fleet}
			r.result.Permitted = c.isPermitted
			testkit.Must(t, r.awaitReady(t.Context(), c.fleet.state()))

			if hasWaited := c.fleet.surveys > 0; hasWaited != c.wantsWait {
				t.Errorf("%s: the run makes %d more surveys; want any: %t", name, c.fleet.surveys, c.wantsWait)
			}
			if hasNote := len(r.result.Notes) > 0; hasNote != c.wantsNote {
				t.Errorf("%s: the run has the notes %v; want one: %t", name, r.result.Notes, c.wantsNote)
			}
		})
	}
}

func TestALossDuringTheWaitForReadyNodesFailsTheRun(t *testing.T) {
	for _, recovered := range []kv.LogInfo{{Created: time.Unix(1, 0)}, {Last: 5}} { // re-created, and restored
		synctest.Test(t, func(t *testing.T) {
			fleet := &slowFleet{readyAt: 1}
			r := &run{Operator: quietOperator{}, nodes: fleet, result: Result{Permitted: true}}
			s := fleet.state()
			s.Log = recovered
			wantRefusal(t, r.awaitReady(t.Context(), s), "changed")
		})
	}
}

func TestASurveyThatFailsBecauseOfALossFailsTheRun(t *testing.T) {
	for _, loss := range []error{kv.ErrBucketNotFound, kv.ErrLogRewound} {
		synctest.Test(t, func(t *testing.T) {
			fleet := &slowFleet{readyAt: 1, err: loss}
			r := &run{Operator: quietOperator{}, nodes: fleet, result: Result{Permitted: true}}
			if err := r.awaitReady(t.Context(), fleet.state()); !errors.Is(err, loss) {
				t.Errorf("the wait returns %v, want %v", err, loss)
			}
		})
	}
}

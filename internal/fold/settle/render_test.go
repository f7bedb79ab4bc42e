package settle

import (
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/protocol"
)

func TestRenderCalls(t *testing.T) {
	const yes, behind, failed = protocol.ServingYes, protocol.ServingBehind, protocol.ServingFailed
	var none RenderCalls
	at := func(settled uint64) Position { return Position{Settled: settled} }
	loaded := none.Begin().End(true)
	for name, test := range map[string]struct {
		calls RenderCalls
		want  protocol.Serving
	}{
		"no call":                        {none, behind},
		"the first call runs":            {none.Begin(), behind},
		"no change since a call":         {loaded, yes},
		"a change up to the revision":    {loaded.Changed(at(4)), behind},
		"a later change":                 {loaded.Changed(at(5)), yes},
		"an earlier and a later one":     {loaded.Changed(at(4)).Changed(at(5)), behind},
		"a change during the call":       {none.Begin().Changed(at(4)).End(true), behind},
		"a failure":                      {loaded.Changed(at(4)).Begin().End(false), failed},
		"a failure before the change":    {none.Begin().End(false).Changed(at(4)), behind},
		"a failure on a later change":    {loaded.Changed(at(5)).Begin().End(false), yes},
		"a retry that succeeds":          {none.Begin().End(false).Begin().End(true), yes},
		"a revision of an earlier epoch": {loaded.Changed(Position{Epoch: 1, Settled: 9}), behind},
	} {
		if got := test.calls.Serves(at(5)); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

func TestRenderAnyway(t *testing.T) {
	for name, test := range map[string]struct {
		wait RenderWait
		want bool
	}{
		"a long backlog": {RenderWait{Waited: time.Hour, Applied: 1500, Backlog: 1000}, false},
		"a busy second":  {RenderWait{Waited: time.Second, Applied: 1000, Backlog: 10}, false},
		"busy keys":      {RenderWait{Waited: busyPatience, Applied: 1000, Backlog: 10}, true},
		"a repair":       {RenderWait{Waited: time.Hour, First: true, CutOff: true, Repairing: true}, false},
		"an outage":      {RenderWait{Waited: time.Hour, CutOff: true, Applied: 9}, false},
		"a new agent":    {RenderWait{Waited: connectPatience, First: true, CutOff: true}, true},
		"no watch yet":   {RenderWait{First: true, CutOff: true}, false},
		"a restart":      {RenderWait{Waited: time.Second, First: true, Replaces: true, CutOff: true}, false},
		"30 s after it":  {RenderWait{Waited: outagePatience, First: true, Replaces: true, CutOff: true}, true},
	} {
		if got := RenderAnyway(test.wait); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

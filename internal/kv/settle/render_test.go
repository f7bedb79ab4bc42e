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
		"a long backlog":    {RenderWait{Waited: time.Hour, Idle: time.Second, Applied: 1500, Backlog: 1000}, false},
		"a stalled backlog": {RenderWait{Idle: outagePatience, Backlog: 1000}, true},
		"a busy second":     {RenderWait{Waited: time.Second, Applied: 1000, Backlog: 10}, false},
		"busy keys":         {RenderWait{Waited: busyPatience, Applied: 1000, Backlog: 10}, true},
		"a repair":          {RenderWait{Idle: time.Hour, CutOff: true, Repairing: true}, false},
		"a new agent":       {RenderWait{Idle: connectPatience, CutOff: true}, true},
		"no watch yet":      {RenderWait{CutOff: true}, false},
		"a short outage":    {RenderWait{Waited: time.Hour, Idle: time.Second, Replaces: true, CutOff: true}, false},
		"a long outage":     {RenderWait{Idle: outagePatience, Replaces: true, CutOff: true}, true},
		"a cut-off mirror":  {RenderWait{Idle: connectPatience, Replaces: true, CutOff: true, Drained: true}, true},
	} {
		if got := RenderAnyway(test.wait); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

func TestRenderFailures(t *testing.T) {
	at := func(seconds int) time.Time { return time.Unix(int64(1000+seconds), 0) }
	first := RenderFailures{}.Failed(at(0))
	for name, test := range map[string]struct {
		failures RenderFailures
		count    int
		lasting  bool
	}{
		"one failure":              {first, 1, false},
		"two quick retries":        {first.Failed(at(1)).Failed(at(3)), 3, false},
		"a late retry":             {first.Failed(at(5)), 2, true},
		"a busy table":             {first.Changed().Failed(at(3)).Changed().Failed(at(5)), 1, true},
		"a change after a refusal": {first.Failed(at(5)).Changed().Failed(at(6)), 1, false},
	} {
		if f := test.failures; f.Count != test.count || f.Lasting != test.lasting {
			t.Errorf("%s: got %d and %t, want %d and %t", name, f.Count, f.Lasting, test.count, test.lasting)
		}
	}
}

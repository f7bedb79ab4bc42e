package start

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func lasting(d time.Duration, tick Tick) []Event {
	return slices.Repeat([]Event{tick}, int(d/TickEvery))
}

func TestStep(t *testing.T) {
	failure := errors.New("the failure")
	is := func(events ...Event) []Event { return events }
	var (
		wait, need = is(Wait{}), is(Wait{Needed: true})
		caughtUp   = is(Listed{}, Applied{Settled: 5, Checked: 5, Goal: 5})
		unchecked  = is(Listed{}, Applied{Settled: 5, Checked: 4, Goal: 5})
		refusal    = is(Report{Refusal: true, Blocked: failure})
		outage     = is(Report{})
		admitted   = is(Report{Answer: true, Head: 9})
		idle       = lasting(Patience, Tick{})
		busy       = lasting(BusyPatience-TickEvery, Tick{Busy: true})
		moving     = lasting(time.Minute, Tick{Progress: true})
		troubled   = lasting(TroubleLimit, Tick{Trouble: failure})
		flaky      = slices.Concat(troubled[1:], idle[:1], troubled[1:])
		auditing   = is(Report{Auditing: true})
		rebuilding = is(Report{Rebuilding: true})
		failed     = is(Report{Commit: failure})
		stopped    = is(Report{Stopped: true, Err: failure})
	)
	const waits = "it waits"
	type steps = [][]Event
	for name, c := range map[string]struct {
		from, want Stage
		events     steps
		open       string // part of the reason with which Open returns
	}{
		"a restart":                   {CatchingUp, CaughtUp, steps{wait, admitted, caughtUp}, "<nil>"},
		"caught up before the wait":   {CatchingUp, CaughtUp, steps{caughtUp, wait}, "<nil>"},
		"not listed":                  {CatchingUp, CatchingUp, steps{wait, caughtUp[1:]}, waits},
		"below the goal":              {Loading, Loading, steps{wait, is(Listed{}, Applied{4, 4, 5})}, waits},
		"a gap after a restart":       {CatchingUp, CatchingUp, steps{wait, unchecked}, waits},
		"a gap in a first load":       {Loading, CaughtUp, steps{wait, unchecked}, "<nil>"},
		"a gap that needs an audit":   {CatchingUp, CatchingUp, steps{wait, unchecked, auditing}, "audit"},
		"a first load in an outage":   {Loading, Loading, steps{need, idle, idle}, waits},
		"an outage":                   {CatchingUp, Stale, steps{is(Wait{}, GiveUp{failure}), idle}, "the failure"},
		"an outage that ends":         {CatchingUp, CaughtUp, steps{need, idle, caughtUp}, "no progress"},
		"a long backlog":              {CatchingUp, CatchingUp, steps{wait, admitted, moving}, "revision is 9"},
		"a long backlog is needed":    {CatchingUp, CatchingUp, steps{need, moving}, waits},
		"a slow value":                {CatchingUp, CatchingUp, steps{need, busy}, waits},
		"a value that never arrives":  {CatchingUp, Stale, steps{need, busy, busy[:1]}, "no progress"},
		"a refusal":                   {CatchingUp, Refused, steps{wait, refusal, idle, idle}, "the failure"},
		"a refusal, then an outage":   {CatchingUp, Refused, steps{wait, refusal, outage, idle, idle}, "the failure"},
		"admitted after a refusal":    {CatchingUp, Stale, steps{wait, refusal, idle, admitted, idle}, "the failure"},
		"a refusal when stale":        {CatchingUp, Stale, steps{need, idle, refusal, idle}, "no progress"},
		"a failed commit":             {CatchingUp, CatchingUp, steps{wait, failed}, "the failure"},
		"a failed commit is retried":  {CatchingUp, CatchingUp, steps{need, failed}, waits},
		"a watch that keeps failing":  {CatchingUp, CatchingUp, steps{wait, troubled}, "the failure"},
		"a watch that fails at times": {CatchingUp, CatchingUp, steps{wait, flaky}, waits},
		"a hook that waits":           {Loading, Loading, steps{need, is(Tick{InUserCode: time.Second})}, "for Open"},
		"a stop":                      {CatchingUp, Stale, steps{need, stopped}, "stopped"},
		"a rebuild":                   {CatchingUp, Stale, steps{wait, rebuilding, moving[:5]}, waits},
		"a second wait":               {CatchingUp, CatchingUp, steps{wait, troubled, wait}, "the failure"},
	} {
		s := State{Stage: c.from}
		for _, e := range slices.Concat(c.events...) {
			if _, tick := e.(Tick); !tick || s.NeedsTicks() {
				s = s.Step(e)
			}
		}
		open := fmt.Sprint(s.Why)
		if s.Waiting {
			open = waits
		}
		if s.Stage != c.want || !strings.Contains(open, c.open) {
			t.Errorf("%s: got stage %d and %q for Open, want %d and %q", name, s.Stage, open, c.want, c.open)
		}
	}
}

func TestAStartThatHasEndedNeedsNoTimer(t *testing.T) {
	for _, s := range []State{{Stage: Stale}, {Stage: CaughtUp}, {Stage: Refused, refusing: true}} {
		if s.NeedsTicks() {
			t.Errorf("stage %d needs ticks, want none", s.Stage)
		}
	}
}

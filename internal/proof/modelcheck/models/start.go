package models

import (
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/follow/start"
	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/kv"
)

// The start model has a node that starts while the server is up, down or refusing, and changes among these at will.
// The bucket is one revision ahead of the store, and a gap may hide a delete until it is checked.

const (
	startCurrent = "Open reports no stale rows only if it has none"
	startWhole   = "a ready node has completed a load"
	startRefusal = "a node that the server last refused does not become ready"
	startForward = "a ready node stays ready"
	startBounded = "an ordinary Open waits no longer than its limit"
	startEnds    = "a start can always end"
)

var errStartRefused = errors.New("refused")

type startState struct {
	start.State
	resumed, open, refusedLast bool
	applied, listed, unchecked bool
	needed                     bool
	periods                    uint8 // of start.BacklogLimit, for which Open has waited
	readyIfRefused, wentBack   bool
}

func (s startState) ready() bool { return s.Stage >= start.Stale }

// startForge changes an event before the step gets it.
type startForge func(start.Event) start.Event

func (forge startForge) next(s startState, action string) (startState, bool) {
	step := func(e start.Event) { s.State = s.Step(forge(e)) }
	wasReady := s.ready()
	switch action {
	case "open":
		s.open, s.refusedLast = true, false
		step(start.Report{Answer: true})
	case "refuse":
		s.open, s.refusedLast = false, true
		step(start.Report{Refusal: true, Blocked: errStartRefused})
	case "outage":
		s.open = false
		step(start.Report{})
	case "wait", "wait for needed rows":
		if s.Waiting || s.Returned {
			return s, false
		}
		s.needed = action != "wait"
		step(start.Wait{Needed: s.needed})
	case "time passes":
		if !s.NeedsTicks() {
			return s, false
		}
		if s.Waiting && !s.needed {
			s.periods++
		}
		for i := 0; i < int(start.BacklogLimit/start.TickEvery) && s.NeedsTicks(); i++ {
			step(start.Tick{Busy: s.open})
		}
	default:
		if !s.open {
			return s, false
		}
		s.applied = s.applied || action == "commit"
		s.unchecked = s.unchecked && action != "check the gap"
		if action == "sweep" {
			s.listed = true
			step(start.Listed{})
		}
		e := start.Applied{Goal: 1}
		if s.applied {
			e.Settled = 1
		}
		if !s.unchecked {
			e.Checked = e.Settled
		}
		step(e)
	}
	s.readyIfRefused = s.readyIfRefused || !wasReady && s.ready() && s.refusedLast
	s.wentBack = s.wentBack || wasReady && !s.ready()
	return s, true
}

func startModel(forge startForge) modelcheck.Model[startState, string] {
	type state = startState
	resumed := start.State{Stage: start.CatchingUp}
	return modelcheck.Model[state, string]{
		Name: "start", Next: forge.next,
		Init: []state{{}, {State: resumed, resumed: true}, {State: resumed, resumed: true, unchecked: true}},
		Actions: func(s state, out []string) []string {
			out = append(out, "open", "refuse", "outage", "commit", "sweep", "check the gap", "wait")
			if !s.resumed { // its wait for needed rows has no limit, so the states would have none either
				return out
			}
			return append(out, "wait for needed rows", "time passes")
		},
		Encode: func(s state, out []byte) []byte { return fmt.Appendf(out, "%v", s) },
		Properties: []modelcheck.Property[state]{
			modelcheck.Always(startCurrent, func(s state) bool {
				return !s.Returned || s.Why != nil || s.applied && s.listed && !s.unchecked
			}),
			modelcheck.Always(startWhole, func(s state) bool { return !s.ready() || s.resumed || s.applied }),
			modelcheck.Always(startRefusal, func(s state) bool { return !s.readyIfRefused }),
			modelcheck.Always(startForward, func(s state) bool { return !s.wentBack }),
			modelcheck.Always(startBounded, func(s state) bool { return !s.Waiting || s.periods == 0 }),
			modelcheck.Reachable(startEnds, func(s state) bool { return s.Stage == start.CaughtUp && s.Returned }),
		},
	}
}

// The omission model commits three revisions of one key. A hook may fail on the second, which the node then omits,
// because the bucket has the third.

const omittedHolds = "the settled revision does not pass an omitted value before its correction"

type omissionState struct{ cursor, settled, row, replacedAt uint64 }

func omissionModel(forge func(*settle.Commit)) modelcheck.Model[omissionState, string] {
	type state = omissionState
	return modelcheck.Model[state, string]{
		Name: "omission", Init: []state{{}},
		Actions: func(_ state, out []string) []string { return append(out, "apply", "omit") },
		Next: func(s state, action string) (state, bool) {
			s.cursor++
			if action == "apply" {
				s.row = s.cursor
			} else {
				s.replacedAt = s.cursor + 1
			}
			c := settle.Commit{Before: s.settled, Delivered: s.cursor, ReplacedAt: s.replacedAt, Cursor: s.cursor}
			forge(&c)
			s.settled = c.Settled()
			return s, s.cursor <= 3 && s.replacedAt <= 3
		},
		Encode: func(s state, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[state]{
			modelcheck.Always(omittedHolds, func(s state) bool { return s.row >= s.settled }),
			modelcheck.Terminal("the last revision is settled", func(s state) bool { return s.settled == 3 }),
		},
	}
}

// The skip model has a watch that skips the delete of a stored row, and then the audit that this calls for. In a bucket
// where rows expire, a listing can't tell a deleted row from an expired one, which a table may have to keep.

const skipShows = "a row whose delete was skipped is removed, or marked as unconfirmed"

type skipState struct {
	cause                  string
	mirrors, rowsExpire    bool
	doubt                  settle.Doubt
	steps                  uint8
	removed, isUnconfirmed bool
}

func skipModel(forge func(*settle.Skip)) modelcheck.Model[skipState, string] {
	type state = skipState
	return modelcheck.Model[state, string]{
		Name: "skip",
		Init: []state{
			{cause: "purge"}, {cause: "purge", mirrors: true}, {cause: "TTL"},
			{cause: "TTL", rowsExpire: true}, {cause: "TTL", rowsExpire: true, mirrors: true},
			{cause: "eviction", rowsExpire: true},
		},
		Actions: func(_ state, out []string) []string { return append(out, "step") },
		Next: func(s state, _ string) (state, bool) {
			skip := settle.Skip{
				Evicted: s.cause == "eviction", ByTTL: s.cause == "TTL",
				Mirrors: s.mirrors, Continues: s.rowsExpire && !s.mirrors,
			}
			if !skip.Evicted {
				skip.Why = kv.AuditMarkers
			}
			forge(&skip)
			if s.steps++; s.steps == 1 {
				s.doubt = skip.Doubt()
			} else if s.doubt.Why != 0 {
				s.removed, s.isUnconfirmed = s.mirrors || !s.rowsExpire, s.doubt.Lost
			}
			return s, s.steps <= 2
		},
		Encode: func(s state, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[state]{
			modelcheck.Terminal(skipShows, func(s state) bool { return s.removed || s.isUnconfirmed }),
		},
	}
}

func startModels() []modelcheck.Case {
	return []modelcheck.Case{
		modelcheck.CaseOf(startModel(func(e start.Event) start.Event { return e }), modelcheck.Options{}),
		modelcheck.CaseOf(omissionModel(func(*settle.Commit) {}), modelcheck.Options{}),
		modelcheck.CaseOf(skipModel(func(*settle.Skip) {}), modelcheck.Options{}),
	}
}

// forgeStart returns a forge that changes the events of one type.
func forgeStart[E start.Event](change func(*E)) startForge {
	return func(e start.Event) start.Event {
		if typed, ok := e.(E); ok {
			change(&typed)
			return typed
		}
		return e
	}
}

func startMutations() []modelcheck.Mutation {
	var none modelcheck.Options
	of := func(name, property string, forge startForge) modelcheck.Mutation {
		return modelcheck.MutationOf("start/"+name, startModel(forge), none, property, 8)
	}
	skip := func(name string, forge func(*settle.Skip)) modelcheck.Mutation {
		return modelcheck.MutationOf("skip/"+name, skipModel(forge), none, skipShows, 3)
	}
	forgets := omissionModel(func(c *settle.Commit) { c.ReplacedAt = 0 })
	return []modelcheck.Mutation{
		of("a gap needs no check", startCurrent, forgeStart(func(e *start.Applied) { e.Checked = e.Settled })),
		of("the goal is not awaited", startWhole, forgeStart(func(e *start.Applied) { e.Goal = 0 })),
		of("an outage ends a refusal", startRefusal, forgeStart(func(e *start.Report) { e.Answer = true })),
		of("every wait is for needed rows", startBounded, forgeStart(func(e *start.Wait) { e.Needed = true })),
		modelcheck.MutationOf("omission/an omitted value is forgotten", forgets, none, omittedHolds, 3),
		skip("an expired delete counts as purged", func(s *settle.Skip) { s.ByTTL = false }),
		skip("an eviction is ignored", func(s *settle.Skip) { s.Evicted = false }),
	}
}

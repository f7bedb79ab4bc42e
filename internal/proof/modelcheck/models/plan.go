package models

import (
	"fmt"

	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// The plan model has a wanted key, a key to prune and a key outside the prefix. The plan is not atomic. Its writes arrive at any
// time, and no answer does. Another writer puts and deletes, markers are removed, and the process is killed and plans again.
// A controller writes the status of rows.

const (
	planWanted = iota
	planPruned
	planOutside
	planKeys
)

// The values of a key.
const (
	planNoRow = iota
	planOurs
	planTheirs
)

type planMessage struct {
	revision uint64
	value    int
	status   bool
}

type planChange struct {
	kind     plan.Kind
	state    plan.State
	compared planMessage
	expect   uint64
	// sent is true once the change was sent, and stored once the bucket has stored it.
	sent, stored bool
}

type planState struct {
	keys            [planKeys]planMessage
	changes, flying [planKeys]planChange
	last            uint64
	faults          int
	planned         bool
	raced           bool // another has written since the plan
	broken          string
}

type planAction struct {
	verb string
	key  int
}

type planForge struct {
	compared  func(*plan.Compared)
	reread    func(*plan.Reread)
	unordered bool
	oldStatus bool
}

const (
	planKeepsOthers = "a row that was written after the plan is not replaced"
	planKeepsStatus = "a changed row keeps its status"
	planOnlyNeeded  = "only differences are written, and only under the prefix"
	planPutsFirst   = "a delete is sent after the puts are stored"
	planTruthful    = "without another writer, a plan has no conflict and ends with the wanted rows"
	planNotStored   = "a change that has a conflict is not stored"
	planConverges   = "a new plan can always reach the wanted rows"
)

func (s planState) asWanted() bool {
	return s.keys[planWanted].value == planOurs && s.keys[planPruned].value == planNoRow
}

func (c planChange) open() bool { return c.kind != plan.None && c.state != plan.Done }

func (c planChange) leaves() int {
	if c.kind == plan.Delete {
		return planNoRow
	}
	return planOurs
}

func (s planState) finished() bool {
	return s.planned && !s.changes[planWanted].open() && !s.changes[planPruned].open()
}

func (s *planState) store(key, value int) {
	s.last++
	s.keys[key] = planMessage{revision: s.last, value: value}
}

func (f planForge) compare(s planState) planState {
	s.planned, s.raced = true, false
	for key, m := range s.keys {
		seen := plan.Compared{Wanted: key == planWanted, Removable: key != planOutside, Exists: m.value != planNoRow, Equal: m.value == planOurs}
		if f.compared != nil {
			f.compared(&seen)
		}
		c := planChange{kind: plan.Decide(seen), compared: m, expect: m.revision}
		s.changes[key] = c
		if c.open() && (key == planOutside || c.leaves() == m.value) {
			s.broken = planOnlyNeeded
		}
	}
	return s
}

func (f planForge) next(s planState, a planAction) (planState, bool) {
	c, now := &s.changes[a.key], s.keys[a.key]
	pending := c.open() && c.state == plan.Pending
	switch a.verb {
	case "plan":
		return f.compare(s), a.key == 0
	case "send":
		if c.kind == plan.Delete && !s.raced && s.keys[planWanted].value != planOurs {
			s.broken = planPutsFirst
		}
		c.sent = true
		s.flying[a.key] = *c
		return s, pending && plan.MaySend(c.kind, s.changes[planWanted].open() && !f.unordered)
	case "arrive":
		if sent := s.flying[a.key]; sent.open() && sent.expect == now.revision {
			s.store(a.key, sent.leaves())
			c.stored = c.sent
			if sent.kind != plan.Delete {
				s.keys[a.key].status = sent.compared.status
				if sent.compared.status != now.status {
					s.broken = planKeepsStatus
				}
			}
			if now.value != planNoRow && (now.revision != sent.compared.revision || now.value != sent.compared.value) {
				s.broken = planKeepsOthers
			}
		}
		s.flying[a.key] = planChange{}
	case "reread":
		r := plan.Reread{Expected: c.expect, Found: now.revision, Existed: c.compared.value != planNoRow, AsWanted: now.value == c.leaves()}
		r.OnlyStatus = r.Existed && now.value == c.compared.value
		r.Unanswered = c.sent
		if f.reread != nil {
			f.reread(&r)
		}
		c.state, c.expect = plan.Recheck(r), r.Found
		if r.OnlyStatus {
			c.compared.revision = now.revision
			if !f.oldStatus {
				c.compared.status = now.status
			}
		}
		return s, pending
	case "trim":
		s.keys[a.key] = planMessage{}
		return s, now.value == planNoRow
	case "status":
		if now.value == planNoRow {
			return s, false
		}
		s.store(a.key, now.value)
		s.keys[a.key].status, s.faults = !now.status, s.faults+1
	case "put":
		s.store(a.key, planTheirs)
		s.raced, s.faults = true, s.faults+1
	case "delete":
		s.store(a.key, planNoRow)
		s.raced, s.faults = true, s.faults+1
	}
	return s, s.faults <= 2
}

func planModel(f planForge) modelcheck.Model[planState, planAction] {
	never := func(name string) modelcheck.Property[planState] {
		return modelcheck.Always(name, func(s planState) bool { return s.broken != name })
	}
	return modelcheck.Model[planState, planAction]{
		Name: "plan", Init: []planState{{keys: [planKeys]planMessage{{}, {1, planTheirs, false}, {2, planTheirs, false}}, last: 2}},
		Actions: func(_ planState, out []planAction) []planAction {
			for _, verb := range []string{"plan", "send", "arrive", "reread", "trim", "status", "put", "delete"} {
				out = append(out, planAction{verb, planWanted}, planAction{verb, planPruned})
			}
			return out
		},
		Next:   f.next,
		Encode: func(s planState, out []byte) []byte { return fmt.Append(out, s) },
		Properties: []modelcheck.Property[planState]{
			never(planKeepsOthers), never(planKeepsStatus), never(planOnlyNeeded), never(planPutsFirst),
			modelcheck.Always(planTruthful, func(s planState) bool {
				state := s.changes[planWanted].state
				return s.raced || state != plan.Conflict && state != plan.Unknown && (!s.finished() || s.asWanted())
			}),
			modelcheck.Always(planNotStored, func(s planState) bool {
				return s.changes[planWanted].state != plan.Conflict || !s.changes[planWanted].stored
			}),
			modelcheck.Reachable(planConverges, func(s planState) bool { return s.finished() && s.asWanted() }),
		},
	}
}

func planModels() []modelcheck.Case {
	return []modelcheck.Case{modelcheck.CaseOf(planModel(planForge{}), modelcheck.Options{})}
}

func planMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, f planForge) {
		all = append(all, modelcheck.MutationOf("plan/"+name, planModel(f), modelcheck.Options{}, property, 10))
	}
	add("the prefix is ignored", planOnlyNeeded, planForge{compared: func(c *plan.Compared) { c.Removable = true }})
	add("equal rows are written", planOnlyNeeded, planForge{compared: func(c *plan.Compared) { c.Equal = false }})
	add("a retry takes any revision", planKeepsOthers, planForge{reread: func(r *plan.Reread) { r.Expected = r.Found }})
	add("a lost answer is a conflict", planTruthful, planForge{reread: func(r *plan.Reread) { r.AsWanted = false }})
	add("a removed marker is a conflict", planTruthful, planForge{reread: func(r *plan.Reread) { r.Existed = true }})
	add("a new status is a conflict", planTruthful, planForge{reread: func(r *plan.Reread) { r.OnlyStatus = false }})
	add("an overwritten change is a conflict", planNotStored,
		planForge{reread: func(r *plan.Reread) { r.Unanswered = false }})
	add("a retry has the old status", planKeepsStatus, planForge{oldStatus: true})
	add("deletes don't wait", planPutsFirst, planForge{unordered: true})
	return all
}

package fold

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/fold/condition"
)

// conditionRow is a row of the table of conditions.
type conditionRow struct {
	condition.Row
	// reason is set if the condition bars StrictlyReady.
	reason NotReadyReason
	// inFailover is true if every failover of the bucket passes through the condition. It does not bar StrictlyReady then: the
	// node's lease, and not its watch, is what keeps a wait from passing without it.
	inFailover bool
	// test adds a finding for each instance of the condition.
	test func(*inspection)
}

// inspection is one pass over the table.
type inspection struct {
	Status
	now   time.Time
	found []condition.Finding
}

// add records a finding. The result is valid until the next call.
func (s *inspection) add(hint, format string, args ...any) *condition.Finding {
	s.found = append(s.found, condition.Finding{Text: firstLine(fmt.Sprintf(format, args...)), Hint: hint})
	return &s.found[len(s.found)-1]
}

// Conditions returns the state of every condition, the most urgent one first. It is for the packages of this module.
func (s Status) Conditions(now time.Time) []condition.State {
	in, all := &inspection{Status: s, now: now}, make([]condition.State, len(conditions))
	for i, c := range conditions {
		in.found = nil
		c.test(in)
		all[i] = condition.State{Row: c.Row, Findings: in.found}
	}
	return all
}

// Barred returns the first condition that bars a duty, or nil. It is for the packages of this module.
func (s Status) Barred(duty condition.Duty) *condition.Bar {
	bar, _ := s.firstBar(duty)
	return bar
}

// Barred is Status.Barred for the fold's present state. It is cheap, and does not touch the disk. It is for the packages of this module.
func (f *Fold) Barred(duty condition.Duty) *condition.Bar { return f.fitness().Barred(duty) }

func (s Status) firstBar(duty condition.Duty) (*condition.Bar, NotReadyReason) {
	in := &inspection{Status: s, now: time.Now()}
	for _, c := range conditions {
		if c.Bars&duty == 0 || c.inFailover && s.FailingOver && duty == condition.StrictlyReady {
			continue
		}
		c.test(in)
		if len(in.found) > 0 {
			return &condition.Bar{Row: c.Row, Finding: in.found[0]}, c.reason
		}
	}
	return nil, ""
}

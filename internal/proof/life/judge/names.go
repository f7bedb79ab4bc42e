package judge

import "github.com/typedfold/fold/internal/proof/life/record"

// namesAreExclusive checks that each hold of the name has ended when another process gets it.
func namesAreExclusive(h *history, r *Result) {
	holds := h.holds()
	for i, later := range holds {
		r.Cases++
		for _, earlier := range holds[:i] {
			if earlier.Process != later.Process && earlier.End.After(later.Start) && !h.registryLostBetween(earlier.Start, later.Start) {
				r.fail("%s gets the name at %s, and %s has it until %s", later.Process, clock(later.Start), earlier.Process, clock(earlier.End))
			}
		}
	}
}

// holds returns one record for each hold, with the last end that was recorded.
func (h *history) holds() (holds []record.Record) {
	for _, r := range h.byKind[record.Held] {
		last := len(holds) - 1
		switch {
		case last < 0 || holds[last].Process != r.Process || !holds[last].Start.Equal(r.Start):
			holds = append(holds, r)
		case r.End.After(holds[last].End):
			holds[last].End = r.End
		}
	}
	return holds
}

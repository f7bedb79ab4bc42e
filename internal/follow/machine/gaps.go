package machine

import (
	"encoding/binary"
	"time"
)

// Gap describes revisions that the fold skipped so late that a delete marker among them may have been removed.
type Gap struct {
	// First is the lowest of them, or 0 if there is none.
	First uint64
	// Age is the longest that one of them can have been in the log before the fold skipped it.
	Age time.Duration
	// Settled is the settled revision before the gap.
	Settled uint64
	// Number is set by the machine, which counts gaps from 1. Merged gaps have the number of the last one.
	Number uint64
}

// CheckGap looks for evidence that a gap has lost a marker. The answer is GapChecked, or else a request for an urgent audit.
type CheckGap struct{ Gap Gap }

// GapChecked reports that a check has found no such evidence.
type GapChecked struct{ Number uint64 }

// GapsCleared reports that the settled revision may have risen. Next, unless it is zero, must be checked as for CheckGap.
type GapsCleared struct{ Next Gap }

func (CheckGap) isEffect()    {}
func (GapChecked) isInput()   {}
func (GapsCleared) isEffect() {}

// lateGaps holds the gaps that are not cleared yet. One is checked at a time.
type lateGaps struct {
	count    uint64 // of all gaps so far
	checking Gap
	waiting  Gap // all later ones, merged
}

// LimitSettled returns the part of a settled revision that no doubt affects.
func (d Doubts) LimitSettled(settled uint64) uint64 {
	if d.gaps.checking.First == 0 {
		return settled
	}
	return min(settled, d.gaps.checking.Settled)
}

// GapAge returns the highest age of a gap that is not cleared yet, or 0.
func (d Doubts) GapAge() time.Duration { return max(d.gaps.checking.Age, d.gaps.waiting.Age) }

func (g *lateGaps) add(gap Gap, out []Effect) []Effect {
	if gap.First == 0 {
		return out
	}
	g.count++
	gap.Number = g.count
	if g.checking.First == 0 {
		g.checking = gap
		return append(out, CheckGap{Gap: gap})
	}
	if earlier := g.waiting; earlier.First != 0 {
		gap.First, gap.Age, gap.Settled = min(gap.First, earlier.First), max(gap.Age, earlier.Age), earlier.Settled
	}
	g.waiting = gap
	return out
}

// clear drops the gaps up to a number.
func (g *lateGaps) clear(number uint64, out []Effect) []Effect {
	if g.checking.First == 0 || g.checking.Number > number {
		return out
	}
	if g.waiting.Number <= number {
		g.waiting = Gap{}
	}
	g.checking, g.waiting = g.waiting, Gap{}
	return append(out, GapsCleared{Next: g.checking})
}

// replace puts one gap in the place of all, if there are any.
func (g *lateGaps) replace(gap Gap, out []Effect) []Effect {
	if g.checking.First == 0 {
		return out
	}
	g.checking, g.waiting = Gap{}, Gap{}
	return g.add(gap, out)
}

func appendGap(out []byte, g Gap) []byte {
	if g.First == 0 {
		return append(out, 0)
	}
	for _, n := range []uint64{g.First, uint64(g.Age), g.Settled, g.Number} {
		out = binary.AppendUvarint(out, n)
	}
	return out
}

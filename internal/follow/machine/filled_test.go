package machine_test

import (
	"testing"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/runtime/kv"
)

func lostTo(revision uint64) kv.PendingAudit {
	return kv.PendingAudit{Why: kv.AuditListing, At: revision}
}

// doubting returns a machine that has caught up at revision 5 of a log that evicts.
func doubting(t *testing.T, pending kv.PendingAudit, unmarkedTo uint64) *machine.M {
	t.Helper()
	m := begin(t, mending(), at5memo, pending, machine.OpenWatch{After: at5memo})
	m.Step(machine.Resumed{Doubts: machine.Raised{UnmarkedTo: unmarkedTo}}, nil)
	m.Step(opened5, nil)
	return m
}

func checkLostUpTo(t *testing.T, m *machine.M, want uint64) {
	t.Helper()
	if got := m.LostUpTo(); got != want {
		t.Errorf("LostUpTo returns %d, want %d", got, want)
	}
}

func TestLostUpTo(t *testing.T) {
	for name, c := range map[string]struct {
		pending          kv.PendingAudit
		unmarkedTo, want uint64
	}{
		"no doubt":               {kv.PendingAudit{}, 0, 0},
		"an ordinary gap":        {marked, 0, 0},
		"a gap and rows to mark": {marked, 3, 3},
		"a loss":                 {lostTo(4), 3, 4},
		"later rows to mark":     {lostTo(3), 4, 4},
		"an empty log":           {lostTo(0), 0, 1},
	} {
		t.Run(name, func(t *testing.T) { checkLostUpTo(t, doubting(t, c.pending, c.unmarkedTo), c.want) })
	}
}

func TestFilled(t *testing.T) {
	type filled = machine.Filled
	commits := func(pending kv.PendingAudit) machine.Effect {
		return machine.ApplyStore{Flush: alone(at5memo, pending)}
	}
	ends, keepsGap, rowsMarked := commits(kv.PendingAudit{}), commits(marked), machine.RowsMarked{}
	lossAndGap := lostTo(3).Add(kv.AuditMarkers, 3)

	for name, c := range map[string]struct {
		pending    kv.PendingAudit
		unmarkedTo uint64
		in         filled
		want       fx
		lostUpTo   uint64
	}{
		"whole":              {lostTo(4), 0, filled{AsOf: 4, Whole: true}, fx{ends}, 0},
		"in part":            {lostTo(4), 0, filled{AsOf: 4, Checked: true}, nil, 4},
		"checked":            {lostTo(4), 4, filled{AsOf: 4, Checked: true}, fx{rowsMarked}, 4},
		"checked and whole":  {lostTo(4), 4, filled{AsOf: 4, Checked: true, Whole: true}, fx{rowsMarked, ends}, 0},
		"rows left to mark":  {lostTo(4), 4, filled{AsOf: 4, Whole: true}, nil, 4},
		"a later loss":       {lostTo(5), 4, filled{AsOf: 4, Checked: true, Whole: true}, nil, 5},
		"later rows to mark": {lostTo(4), 5, filled{AsOf: 4, Checked: true, Whole: true}, nil, 5},
		"inherited":          {lostTo(4), 0, filled{AsOf: 4, Whole: true, Inherited: marked.Why}, fx{keepsGap}, 0},
		"only a later gap":   {marked, 0, filled{AsOf: 4, Whole: true}, nil, 0},
		"a gap after a loss": {lossAndGap, 0, filled{AsOf: 4, Whole: true}, fx{keepsGap}, 0},
		"past that gap":      {lossAndGap, 0, filled{AsOf: 5, Whole: true}, fx{ends}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			m := doubting(t, c.pending, c.unmarkedTo)
			does(t, m, c.in, c.want...)
			checkLostUpTo(t, m, c.lostUpTo)
		})
	}
}

func TestFilledKeepsALossThatIsNotCommitted(t *testing.T) {
	m := doubting(t, lostTo(3), 0)
	later := alone(at5memo, lostTo(5))
	does(t, m, machine.RetentionRead{AuditReasons: kv.AuditListing, Head: 5}, machine.ApplyStore{Flush: later})
	checkLostUpTo(t, m, 5)
	does(t, m, machine.Filled{AsOf: 3, Checked: true, Whole: true})
	does(t, m, storeOK, machine.Committed{Flush: later})
	checkLostUpTo(t, m, 5)
}

func TestFilledChangesNothingDuringARepair(t *testing.T) {
	m := doubting(t, lostTo(4), 4)
	repair := machine.Repair{Committed: at5memo, PendingAudit: lostTo(4), End: machine.EndExpired, Err: errBoom}
	does(t, m, expired, closed, repair)
	does(t, m, machine.Filled{AsOf: 5, Checked: true, Whole: true})
	checkLostUpTo(t, m, 4)
}

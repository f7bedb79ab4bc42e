package machine

import "encoding/binary"

// This file keeps each doubt until the rows that it is about have been checked. Take a slow watch of a log that evicts:
//
//	revision 15   b = 1
//	revision 20   the watch has skipped evicted revisions, so UnmarkedTo is 20; an audit begins, and lists b
//	revision 21   delete b, evicted before the watch reads it
//	revision 30   the watch has skipped again, so UnmarkedTo is 30; then the audit ends
//
// If the end of an audit cleared every doubt, the fold would keep the deleted row b without marking it as unconfirmed.
//
// So the machine notes which doubts an audit covers when it begins, and clears only those. This audit covers 20, so the doubt up
// to 30 stays. The next audit marks b.

// Doubts holds the reasons, beside the pending audit, why rows may be wrong. The zero value has none.
//
//	Kind           Urgent audit                 Limits the settled revision  Cleared by
//	unmarked rows  once a watch has caught up   no                           an audit; a repair that had work
//	mirrored rows  once a watch has caught up   no                           an audit; a log that never evicted
//	late gaps      if a check finds evidence    yes                          an audit; a check without evidence
//
// An audit clears only the doubts that were there when it began, and none if a repair or a new watch has started since.
type Doubts struct {
	// UnmarkedTo is a revision up to which rows may have been deleted unseen, and are not yet marked as unconfirmed. 0 is none.
	UnmarkedTo uint64
	// Mirrored means that the tables which drop aged-out rows may have stale rows, or rows whose TTL is not recorded.
	Mirrored bool

	gaps    lateGaps
	covered coverage
}

// coverage is what the running audit clears if it succeeds.
type coverage struct {
	unmarkedTo uint64
	mirrored   bool
	lastGap    uint64 // a Gap.Number
}

// Raised holds the doubts that an input brings. A zero field changes nothing.
type Raised struct {
	UnmarkedTo uint64
	Mirrored   bool
	Gap        Gap
}

// Resumed brings the doubts that the store holds from an earlier run. It comes before any other input.
type Resumed struct{ Doubts Raised }

// RowsMarked reports that an audit has cleared Doubts.UnmarkedTo. That must be stored without waiting for an update, or the
// next start would mark the rows that age out until then.
type RowsMarked struct{}

func (Resumed) isInput()     {}
func (RowsMarked) isEffect() {}

// Doubts returns the current doubts. Each commit must store them, so that no cursor passes a doubt that a crash would lose.
func (m *M) Doubts() Doubts { return m.doubts }

func (d *Doubts) raise(r Raised, out []Effect) []Effect {
	if r.UnmarkedTo != 0 {
		d.UnmarkedTo = r.UnmarkedTo
	}
	d.Mirrored = d.Mirrored || r.Mirrored
	return d.gaps.add(r.Gap, out)
}

// reviewDoubts is called when a watch has caught up. It reports whether a doubt needs an urgent audit.
func (m *M) reviewDoubts() (urgent bool) {
	d := &m.doubts
	sweeps := m.cfg.Sweeps && m.phase == PhaseWatching
	if sweeps && !m.watch.evicts && !m.committed.SeenEvicting {
		d.Mirrored = false
	}
	return d.UnmarkedTo != 0 || sweeps && d.Mirrored
}

func (d *Doubts) auditBegan() {
	d.covered.unmarkedTo = d.UnmarkedTo
	d.covered.mirrored = d.Mirrored
	d.covered.lastGap = d.gaps.count
}

func (d *Doubts) auditCanceled() { d.covered = coverage{} }

func (d *Doubts) audited(in Audited, out []Effect) []Effect {
	covered := d.covered
	d.covered = coverage{}
	if in.Err != nil {
		return out
	}
	if d.UnmarkedTo != 0 && d.UnmarkedTo == covered.unmarkedTo {
		d.UnmarkedTo = 0
		out = append(out, RowsMarked{})
	}
	d.Mirrored = d.Mirrored && !covered.mirrored
	return d.gaps.clear(covered.lastGap, out)
}

func (d *Doubts) repaired(in Repaired, out []Effect) []Effect {
	if in.Marked {
		d.UnmarkedTo = 0
	}
	return d.raise(in.Doubts, out)
}

func (d *Doubts) appendState(out []byte) []byte {
	if *d == (Doubts{}) {
		return append(out, 0)
	}
	out = append(out, bits(true, d.Mirrored, d.covered.mirrored))
	out = appendGap(appendGap(out, d.gaps.checking), d.gaps.waiting)
	out = binary.AppendUvarint(binary.AppendUvarint(out, d.gaps.count), d.covered.lastGap)
	return binary.AppendUvarint(binary.AppendUvarint(out, d.UnmarkedTo), d.covered.unmarkedTo)
}

package protocol

import (
	"math"
	"math/big"
	"reflect"
	"slices"
	"testing"
)

// product returns every I whose fields have the given values, in the order of the fields.
func product[I any](values ...any) []I {
	out := make([]I, 1)
	for field, of := range values {
		var next []I
		for _, in := range out {
			for _, v := range reflect.ValueOf(of).Seq2() {
				reflect.ValueOf(&in).Elem().Field(field).Set(v)
				next = append(next, in)
			}
		}
		out = next
	}
	return out
}

// wantSpecified compares a kernel with its specification on a domain, in which every input must matter.
func wantSpecified[I any, O comparable](t *testing.T, domain []I, kernel, spec func(I) O) {
	t.Helper()
	for _, in := range domain {
		if got, want := kernel(in), spec(in); got != want {
			t.Fatalf("%+v: %v, want %v", in, got, want)
		}
	}
	wantNoDeadInput(t, t.Name(), domain, kernel)
}

var fewRevisions = []uint64{0, 1, 2, 3, top}

// The deadline is the earliest that a limit gives, unless the message is permanent or the time can't be stated.
func TestRowDeadline(t *testing.T) {
	type in struct{ WrittenAt, TTL, MaxAge int64 }
	times := []int64{math.MinInt64, -1, 0, 1, 2, 5, math.MaxInt64 - 2, math.MaxInt64}
	wantSpecified(t, product[in](times, times, times), func(c in) int64 { return RowDeadline(c.WrittenAt, c.TTL, c.MaxAge) }, func(c in) (first int64) {
		for _, limit := range []int64{c.TTL, c.MaxAge} {
			at := new(big.Int).Add(big.NewInt(c.WrittenAt), big.NewInt(limit))
			if limit > 0 && c.WrittenAt > 0 && c.TTL >= 0 && at.IsInt64() && (first == 0 || at.Int64() < first) {
				first = at.Int64()
			}
		}
		return first
	})
}

// A row is gone if a log with this answer can't hold its message, and the fold has applied every message that it can hold.
func TestRowIsGone(t *testing.T) {
	const second = 1_000_000_000
	deadlines, times := []int64{0, 5, math.MaxInt64}, []int64{0, 5, 4 + second, 5 + second, math.MaxInt64}
	domain := product[RowSeen](fewRevisions, deadlines, fewRevisions, fewRevisions, fewRevisions, times, bools)
	wantSpecified(t, domain, RowIsGone, func(s RowSeen) bool {
		for _, rev := range fewRevisions {
			if s.Applied < rev && rev <= s.Last {
				return false
			}
		}
		overdue := s.Deadline > 0 && s.Now-s.Deadline >= second
		mayBeHeld := s.Revision == 0 || s.Revision >= s.First && !(s.TTLs && overdue)
		return !mayBeHeld
	})
}

// The fold has every successor unless it may have skipped a revision that it had not applied before the reading.
func TestSuccessorsApplied(t *testing.T) {
	type in struct{ Asked, Skipped uint64 }
	wantSpecified(t, product[in](fewRevisions, fewRevisions), func(c in) bool { return SuccessorsApplied(c.Asked, c.Skipped) }, func(c in) bool {
		return !slices.ContainsFunc(fewRevisions, func(rev uint64) bool { return c.Asked < rev && rev <= c.Skipped })
	})
}

// An older value needs a place in the key's history, and one in the log.
func TestOlderValueMayReturn(t *testing.T) {
	type in struct {
		History         bool
		Revision, First uint64
	}
	wantSpecified(t, product[in](bools, fewRevisions, fewRevisions), func(c in) bool { return OlderValueMayReturn(c.History, c.Revision, c.First) }, func(c in) bool {
		return c.History && slices.ContainsFunc(fewRevisions, func(older uint64) bool { return c.First <= older && older < c.Revision })
	})
}

// The row becomes the key's value by the least change, unless the watch has yet to deliver the last message.
func TestRereadKey(t *testing.T) {
	type in struct {
		Row, Last uint64
		IsValue   bool
		Applied   uint64
	}
	domain := slices.DeleteFunc(product[in](fewRevisions, fewRevisions, bools, fewRevisions), func(c in) bool { return c.IsValue && c.Last == 0 })
	wantSpecified(t, domain, func(c in) KeyRestore { return RereadKey(c.Row, c.Last, c.IsValue, c.Applied) }, func(c in) KeyRestore {
		want := c.Row
		if c.Last <= c.Applied {
			want = 0
			if c.IsValue {
				want = c.Last
			}
		}
		return changeOf(c.Row, want)
	})
}

// changeOf returns the change from one revision of a row to another. 0 is no row.
func changeOf(from, to uint64) KeyRestore {
	switch to {
	case from:
		return RestoreKeep
	case 0:
		return RestoreDelete
	}
	return RestoreTake
}

func TestUnlistedRow(t *testing.T) {
	type in struct {
		Kind  RowKind
		Truth Truth
		Mark  bool
	}
	inDoubt := map[RowKind]map[bool]Unlisted{
		RowKept:     {false: UnlistedStays, true: UnlistedUnconfirmed},
		RowMirrored: {false: UnlistedAgedOut, true: UnlistedAgedOut},
		RowUnread:   {false: UnlistedStays, true: UnlistedStays},
	}
	domain := product[in]([]RowKind{RowKept, RowMirrored, RowUnread}, truths, bools)
	wantSpecified(t, domain, func(c in) Unlisted { return UnlistedRow(c.Kind, c.Truth, c.Mark) }, func(c in) Unlisted {
		if c.Truth == TruthYes {
			return UnlistedDeleted
		}
		return inDoubt[c.Kind][c.Mark]
	})
}

// A mirror re-lists and audits on any log, and for other folds nothing changes.
func TestTruthFor(t *testing.T) {
	for _, truth := range truths {
		if got := TruthFor(false, truth); got != truth {
			t.Errorf("%v becomes %v for a fold that keeps rows", truth, got)
		}
		mirror := TruthFor(true, truth)
		if plan, audit := PlanRepair(PlanInput{Truth: mirror}), PlanAudit(true, mirror); plan != PlanRelist || audit != AuditList {
			t.Errorf("%v: a mirror's repair is %v, and its audit %v", truth, plan, audit)
		}
	}
}

// A fold starts without an artifact if it has nothing, nobody has exported, and its mode would choose a re-list on a whole log.
func TestFirstNodeStarts(t *testing.T) {
	type in struct {
		Mode      RepairMode
		HasData   bool
		Cursor    uint64
		Artifacts int
	}
	domain := product[in](modes, bools, fewRevisions, []int{0, 1, 2})
	wantSpecified(t, domain, func(c in) bool { return FirstNodeStarts(c.Mode, c.HasData, c.Cursor, c.Artifacts) }, func(c in) bool {
		return c == in{Mode: RepairAuto} || c == in{Mode: RepairContinue}
	})
}

// A row is set only if no delete can follow its value, be it remembered or forgotten.
func TestAbsentRowMayBeSet(t *testing.T) {
	type in struct{ AsOf, Since, DeletedAt uint64 }
	wantSpecified(t, product[in](fewRevisions, fewRevisions, fewRevisions), func(c in) bool { return AbsentRowMayBeSet(c.AsOf, c.Since, c.DeletedAt) }, func(c in) bool {
		return !slices.ContainsFunc(fewRevisions, func(rev uint64) bool { return rev > c.AsOf && (rev <= c.Since || rev == c.DeletedAt) })
	})
}

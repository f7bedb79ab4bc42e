package kept

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file says which evicted updates a store may have missed. A store that takes a peer's rows then misses only what
// both have missed:
//
//	the first node     began when the log had evicted up to revision 10       it misses 1 to 10
//	a second node      took its rows, and was later away from 50 to 70        1 to 10, and 51 to 70
//	the second node    takes the rows of the first again                      1 to 10
//
// The pending audit only says that a store has missed something, and up to where.

// Range is the revisions after one, up to another.
type Range struct {
	After uint64 `json:"after,string"`
	UpTo  uint64 `json:"up_to,string"`
}

// Revisions is a set of revisions. Its ranges are sorted, and none is empty or touches another.
type Revisions []Range

// maxRanges bounds the ranges of a store that keeps missing updates.
const maxRanges = 8

// Has reports whether the set has a revision. 0, which is that of an imported row, counts as the oldest.
func (s Revisions) Has(revision uint64) bool {
	revision = max(revision, 1)
	return slices.ContainsFunc(s, func(r Range) bool { return r.After < revision && revision <= r.UpTo })
}

// With returns a set that has the revisions of s and r. If that would take too many ranges, it has some more.
func (s Revisions) With(r Range) (union Revisions) {
	byStart := func(a, b Range) int { return cmp.Compare(a.After, b.After) }
	for _, next := range slices.SortedFunc(slices.Values(append(slices.Clone(s), r)), byStart) {
		switch last := len(union) - 1; {
		case next.UpTo <= next.After:
		case last >= 0 && (next.After <= union[last].UpTo || len(union) == maxRanges):
			union[last].UpTo = max(union[last].UpTo, next.UpTo)
		default:
			union = append(union, next)
		}
	}
	return union
}

// Within returns the revisions that both sets have.
func (s Revisions) Within(other Revisions) (both Revisions) {
	for _, a := range s {
		for _, b := range other {
			if r := (Range{After: max(a.After, b.After), UpTo: min(a.UpTo, b.UpTo)}); r.After < r.UpTo {
				both = append(both, r)
			}
		}
	}
	return both
}

// Last returns the highest revision, or 0.
func (s Revisions) Last() uint64 {
	if len(s) == 0 {
		return 0
	}
	return s[len(s)-1].UpTo
}

// Gaps is what a store may have missed of some keys.
type Gaps struct {
	// Before is the last revision that may have been evicted before the store, and every store that it has rows from,
	// began to follow the log. Revisions includes those.
	Before    uint64    `json:"before,string,omitempty"`
	Revisions Revisions `json:"revisions,omitempty"`
}

func (g Gaps) within(other Gaps) Gaps {
	return Gaps{Before: min(g.Before, other.Before), Revisions: g.Revisions.Within(other.Revisions)}
}

func (g Gaps) equal(other Gaps) bool {
	return g.Before == other.Before && slices.Equal(g.Revisions, other.Revisions)
}

// Part has the gaps under some prefixes of a store's scope.
type Part struct {
	Prefixes []string `json:"prefixes"`
	Gaps
}

// Missed is what a store may have missed. The zero value is nothing. Its methods return a changed copy.
type Missed struct {
	// Gaps holds for all keys. Parts has the prefixes of which the store has missed less.
	Gaps
	Parts []Part `json:"parts,omitempty"`
	// AsOf is the last revision of the latest loss that is accounted for.
	AsOf uint64 `json:"as_of,string,omitempty"`
	// Deletes says which deletes the store remembers meanwhile.
	Deletes Deletes `json:"deletes,omitempty"`
	// Accepted is the revision up to which an operator has accepted the gaps, or 0. The store no longer reports those,
	// but still takes their updates from a peer that has them.
	Accepted uint64 `json:"accepted,string,omitempty"`
	// Skipped is true if the newest artifact may have updates that the store lacks, until a peer has filled the store.
	Skipped bool `json:"skipped,omitempty"`
}

// AtFirstLoad returns what a store may miss that begins to load a log with a last revision.
func AtFirstLoad(last uint64) Missed {
	return Missed{Before: last}.Lose(0, last)
}

// IsAccepted reports whether an operator has accepted all gaps under some prefixes.
func (m Missed) IsAccepted(prefixes []string) bool {
	return m.Accepted != 0 && m.UpTo(prefixes) <= m.Accepted
}

// Over returns the gaps that hold for a key, or for all keys with a prefix.
func (m Missed) Over(prefix string) Gaps {
	gaps := m.Gaps
	for _, p := range m.Parts {
		if covers(p.Prefixes, prefix) {
			gaps = gaps.within(p.Gaps)
		}
	}
	return gaps
}

// UpTo returns the last revision that may be missed under some prefixes, or 0.
func (m Missed) UpTo(prefixes []string) (last uint64) {
	for _, prefix := range prefixes {
		last = max(last, m.Over(prefix).Revisions.Last())
	}
	return last
}

// Lose adds the revisions after one, up to another.
func (m Missed) Lose(after, upTo uint64) Missed {
	m.AsOf = max(m.AsOf, upTo)
	return m.each(func(g Gaps) Gaps {
		g.Revisions = g.Revisions.With(Range{After: after, UpTo: upTo})
		return g
	})
}

// EvictedUpTo leaves out what follows a revision, since the log has evicted nothing after it.
func (m Missed) EvictedUpTo(revision uint64) Missed {
	evicted := AtFirstLoad(revision).Gaps
	return m.each(func(g Gaps) Gaps { return g.within(evicted) })
}

func (m Missed) each(change func(Gaps) Gaps) Missed {
	m.Gaps = change(m.Gaps)
	m.Parts = slices.Clone(m.Parts)
	for i := range m.Parts {
		m.Parts[i].Gaps = change(m.Parts[i].Gaps)
	}
	return m
}

// Filled returns what a store with a scope misses once it has taken a peer's rows under some prefixes. The peer had
// settled the revision asOf, and had missed theirs.
func (m Missed) Filled(scope, prefixes []string, theirs Missed, asOf uint64) Missed {
	if m.Deletes == AllDeletes && !theirs.HasAllDeletes() {
		m.Deletes = SomeDeletes
	}
	m.Skipped = m.Skipped && (theirs.Skipped || !coversAll(prefixes, scope))

	theirs = theirs.EvictedUpTo(asOf).Lose(asOf, m.AsOf)
	parts := slices.Clone(m.Parts)
	for _, p := range append([]Part{{Prefixes: prefixes, Gaps: theirs.Gaps}}, theirs.Parts...) {
		p.Prefixes = Overlap(p.Prefixes, prefixes)
		isOutside := func(prefix string) bool { return !covers(p.Prefixes, prefix) }
		i := slices.IndexFunc(parts, func(own Part) bool { return slices.Equal(own.Prefixes, p.Prefixes) })
		switch {
		case len(p.Prefixes) == 0:
		case !slices.ContainsFunc(scope, isOutside):
			m.Gaps = m.Gaps.within(p.Gaps)
		case i >= 0:
			parts[i].Gaps = parts[i].within(p.Gaps)
		default:
			parts = append(parts, p)
		}
	}

	m.Parts = nil
	for _, p := range parts {
		p.Gaps = p.within(m.Gaps)
		if !p.equal(m.Gaps) {
			m.Parts = append(m.Parts, p)
		}
	}
	return m
}

// AfterPass is Filled for a pass that began at asOf. If the store has had a loss since, the pages may have left out a
// row because of a write that the store has missed. It then has the peer's beginning, but may still miss as much.
func (m Missed) AfterPass(scope, prefixes []string, theirs Missed, asOf uint64) Missed {
	filled := m.Filled(scope, prefixes, theirs, asOf)
	if m.AsOf > asOf {
		for _, r := range m.Revisions {
			filled = filled.Lose(r.After, r.UpTo)
		}
	}
	return filled
}

// Declined returns what a peer counts as having missed, for a store that has declined the rows of some revisions. The
// peer can't settle those if it has missed a later one up to asOf. See Seen.Declines.
func (m Missed) Declined(revisions Revisions, prefixes []string, asOf uint64) Missed {
	last := m.EvictedUpTo(asOf).UpTo(prefixes)
	for _, r := range revisions {
		m = m.Lose(r.After, min(r.UpTo, last))
	}
	return m
}

// Equal reports whether both say the same in the same form.
func (m Missed) Equal(other Missed) bool {
	samePart := func(a, b Part) bool { return a.equal(b.Gaps) && slices.Equal(a.Prefixes, b.Prefixes) }
	return m.equal(other.Gaps) && slices.EqualFunc(m.Parts, other.Parts, samePart)
}

// PrefixesOf returns the prefixes of a scope. That of all keys is "".
func PrefixesOf(scope kv.Scope) []string {
	if scope.IsAll() {
		return []string{""}
	}
	return scope.List()
}

func covers(prefixes []string, key string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
}

// Overlap returns the sorted prefixes of the keys that are under both lists. None of them begins with another.
func Overlap(a, b []string) (both []string) {
	var all []string
	for _, pair := range [][2][]string{{a, b}, {b, a}} {
		for _, prefix := range pair[0] {
			if covers(pair[1], prefix) {
				all = append(all, prefix)
			}
		}
	}
	slices.Sort(all)
	for _, prefix := range all {
		if len(both) == 0 || !strings.HasPrefix(prefix, both[len(both)-1]) {
			both = append(both, prefix)
		}
	}
	return both
}

// Record is the content of layout.MetaMissed.
type Record struct {
	// Log is the creation time of the log that the revisions belong to.
	Log int64 `json:"log,string"`
	Missed
	// Shown is set while a new store waits for the rest of the rows that a peer has begun to send.
	Shown bool `json:"shown,omitempty"`
}

// Bytes returns the record as it is stored.
func (r Record) Bytes() []byte {
	text, _ := json.Marshal(r) // none of its types can fail
	return text
}

// RecordOf is ReadRecord for a snapshot.
func RecordOf(snap store.Snapshot) (Record, error) {
	facts, err := layout.ReadFacts(snap, snap.Cursor())
	if err != nil {
		return Record{}, err
	}
	return ReadRecord(snap, facts)
}

// ReadRecord returns what a store with these facts may have missed. A store needs no record: an earlier release or an
// artifact may have written it, and the facts then give a bound.
func ReadRecord(g store.Getter, facts layout.Facts) (r Record, err error) {
	doubt, log := layout.Doubt(facts.Audit), facts.Log.CreatedUnixNano
	if doubt == 0 && !facts.Loading {
		return Record{Log: log}, nil
	}

	text, err := store.Meta(g, layout.MetaMissed)
	if err != nil {
		return r, err
	}
	if len(text) > 0 {
		if err := json.Unmarshal(text, &r); err != nil {
			return r, fmt.Errorf("%w: record %q: %w", store.ErrCorrupt, layout.MetaMissed, err)
		}
	}
	if len(text) == 0 || r.Log != log {
		r = Record{Log: log}
		if r.AsOf, err = layout.CompleteTo(g); err != nil {
			return r, err
		}
		if facts.Loading {
			r.Missed = AtFirstLoad(doubt)
		} else if r.AsOf == 0 {
			r.Missed = AtFirstLoad(min(facts.LoadDoubt, doubt))
		}
	}
	r.Missed = r.Lose(r.AsOf, doubt)
	return r, nil
}

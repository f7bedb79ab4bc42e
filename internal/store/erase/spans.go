package erase

import (
	"slices"
	"sort"

	"github.com/typedfold/fold/runtime/store"
)

// These bound what a store keeps about its purges, however many there are.
const maxSpans, maxBound = 64, 128

// Span is the store keys from Lower up to, but without, Upper. They are all in one space.
type Span struct{ Lower, Upper string }

// Space returns the space of the span's keys.
func (s Span) Space() store.Space { return store.Space(s.Lower[0]) }

// Row returns the span of the row with a NATS key.
func Row(key string) Span {
	stored := store.AppendKey(nil, store.SpaceData, key)
	if len(stored) > maxBound {
		return Prefix(stored)
	}
	upper := string(stored) + "\x00"
	return Span{upper[:len(stored)], upper}
}

// Prefix returns a span with all keys that begin with p. The first byte of p is a space.
func Prefix(p []byte) Span {
	p = p[:min(len(p), maxBound)]
	return Span{string(p), string(store.PrefixEnd(p))}
}

// Spans is a sorted list of spans that don't overlap.
type Spans []Span

// Contains reports whether a span has the key.
func (all Spans) Contains(key []byte) bool {
	i := sort.Search(len(all), func(i int) bool { return all[i].Upper > string(key) })
	return i < len(all) && all[i].Lower <= string(key)
}

// In returns the spans of a space.
func (all Spans) In(space store.Space) Spans {
	return slices.DeleteFunc(slices.Clone(all), func(s Span) bool { return s.Space() != space })
}

// CommonPrefix returns bytes with which all keys begin. The list must have spans of exactly one space.
func (all Spans) CommonPrefix() []byte {
	lower := all[0].Lower
	return []byte(lower[:max(1, shared(lower, all[len(all)-1].Upper))])
}

// find returns the position of the first span that does not precede s, and whether that one covers s.
func (all Spans) find(s Span) (i int, covered bool) {
	i = sort.Search(len(all), func(i int) bool { return all[i].Upper > s.Lower })
	return i, i < len(all) && all[i].Lower <= s.Lower && s.Upper <= all[i].Upper
}

// add adds s, and reports whether that changed the list. A full list replaces its two nearest spans with their common prefix.
// So a steady flow of purges soon stops changing it.
func (all *Spans) add(s Span) bool {
	list := *all
	from, covered := list.find(s)
	if covered {
		return false
	}
	to := from
	for ; to < len(list) && list[to].Lower < s.Upper; to++ {
		s = Span{min(s.Lower, list[to].Lower), max(s.Upper, list[to].Upper)}
	}
	*all = slices.Replace(list, from, to, s)
	if len(*all) > maxSpans {
		all.joinNearest()
	}
	return true
}

func (all *Spans) joinNearest() {
	list, longest := *all, ""
	for i := 1; i < len(list); i++ {
		if n := shared(list[i-1].Lower, list[i].Lower); n > len(longest) {
			longest = list[i].Lower[:n]
		}
	}
	if longest != "" {
		all.add(Prefix([]byte(longest)))
	}
}

// shared returns the length of the common prefix.
func shared(a, b string) (n int) {
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}

package index

import (
	"bytes"
	"encoding/binary"
	"slices"
)

// entrySet is a sorted set of index entries, in one buffer.
type entrySet struct {
	buf   []byte
	spans []entrySpan
}

type entrySpan struct{ from, to int }

func (s *entrySet) reset() { s.buf, s.spans = s.buf[:0], s.spans[:0] }

// begin returns the buffer to append an entry to. The entry is added only if the result is passed to end.
func (s *entrySet) begin() []byte { return s.buf }

func (s *entrySet) end(b []byte) {
	s.spans = append(s.spans, entrySpan{len(s.buf), len(b)})
	s.buf = b
}

func (s *entrySet) len() int { return len(s.spans) }

func (s *entrySet) at(i int) []byte { return s.buf[s.spans[i].from:s.spans[i].to] }

// sort sorts the entries and removes duplicates.
func (s *entrySet) sort() {
	if len(s.spans) < 2 {
		return
	}
	slices.SortFunc(s.spans, func(a, b entrySpan) int { return bytes.Compare(s.buf[a.from:a.to], s.buf[b.from:b.to]) })
	s.spans = slices.CompactFunc(s.spans, func(a, b entrySpan) bool { return bytes.Equal(s.buf[a.from:a.to], s.buf[b.from:b.to]) })
}

// has reports whether the set has the entry.
func (s *entrySet) has(entry []byte) bool {
	_, ok := slices.BinarySearchFunc(s.spans, entry, func(a entrySpan, e []byte) int { return bytes.Compare(s.buf[a.from:a.to], e) })
	return ok
}

// diffEntries calls removed with each entry that only before has, and added with each that only after has.
func diffEntries(before, after *entrySet, removed, added func([]byte)) {
	i, j := 0, 0
	for i < before.len() || j < after.len() {
		c := 0
		switch {
		case i == before.len():
			c = 1
		case j == after.len():
			c = -1
		default:
			c = bytes.Compare(before.at(i), after.at(j))
		}
		if c < 0 {
			removed(before.at(i))
		}
		if c > 0 {
			added(after.at(j))
		}
		if c <= 0 {
			i++
		}
		if c >= 0 {
			j++
		}
	}
}

// fate is what a change of a row does to one of its entries. It is also the change of the number of entries.
type fate int8

const (
	removed fate = iota - 1
	kept
	added
)

// Diff lists the entries that a row has before or after a change. Each is encoded as its fate, length and bytes.
type Diff []byte

// appendDiff appends the entries of before, and then those that only after has.
func appendDiff(d Diff, before, after *entrySet) Diff {
	for i := range before.len() {
		if after.has(before.at(i)) {
			d = d.append(kept, before.at(i))
		} else {
			d = d.append(removed, before.at(i))
		}
	}
	for i := range after.len() {
		if !before.has(after.at(i)) {
			d = d.append(added, after.at(i))
		}
	}
	return d
}

func (d Diff) append(f fate, entry []byte) Diff {
	d = append(d, byte(f))
	d = binary.AppendUvarint(d, uint64(len(entry)))
	return append(d, entry...)
}

func (d Diff) all(yield func(entry []byte, f fate) bool) {
	for len(d) > 0 {
		length, n := binary.Uvarint(d[1:])
		rest := d[1+n:]
		if !yield(rest[:length], fate(d[0])) {
			return
		}
		d = rest[length:]
	}
}

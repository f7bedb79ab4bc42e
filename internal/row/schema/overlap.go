package schema

import (
	"strings"

	"github.com/typedfold/fold/internal/row/keyenc"
)

// Overlap reports whether some key matches both tables, and returns a short example. It is exact: a
// literal overlaps a variable only if the encoding produces it, and two variables only if their
// encodings share a token. Tables in different buckets never overlap.
func Overlap(a, b *Table) (witness string, overlap bool) {
	if a.Bucket != b.Bucket {
		return "", false
	}
	return a.shape().intersect(b.shape())
}

// OverlapRecord is like Overlap for a table known only by its record. It ignores the bucket, since
// it compares the records of one store. A variable of unknown type or encoding matches any token.
func OverlapRecord(record string, t *Table) (witness string, overlap bool) {
	s, ok := recordShape(parseLines(record))
	if !ok {
		return "", false
	}
	return s.intersect(t.shape())
}

// Accepts is like Matches, but also checks that each variable's encoding can produce its token.
func (t *Table) Accepts(key string) bool {
	var s keyShape
	for token := range strings.SplitSeq(key, ".") {
		if token == "" {
			return false
		}
		s.slots = append(s.slots, slot{literal: token})
	}
	_, ok := s.intersect(t.shape())
	return ok
}

// keyShape holds the possible tokens at each position of a key.
type keyShape struct {
	slots []slot
	tail  bool // the last slot repeats
}

func (t *Table) shape() keyShape {
	s := keyShape{tail: t.HasTail()}
	for _, tok := range t.Pattern {
		if tok.Var < 0 {
			s.slots = append(s.slots, slot{literal: tok.Literal})
		} else {
			s.slots = append(s.slots, slot{image: t.Vars[tok.Var].image()})
		}
	}
	return s
}

// recordShape returns the record's key shape, or false if its pattern is invalid.
func recordShape(r recordLines) (keyShape, bool) {
	segments, flaws := parsePattern(r.values[lineKey])
	if len(flaws) > 0 {
		return keyShape{}, false
	}
	s := keyShape{tail: segments[len(segments)-1].tail}
	for _, seg := range segments {
		if seg.variable == "" {
			s.slots = append(s.slots, slot{literal: seg.literal})
		} else {
			s.slots = append(s.slots, slot{image: r.image(seg.variable)})
		}
	}
	return s, true
}

// image returns the variable's possible tokens, or all tokens if the record does not specify them.
func (r recordLines) image(variable string) keyenc.Image {
	words := strings.Fields(r.values[lineVar+variable]) // a type, the name of an enum, and an encoding
	if len(words) > 1 {
		kind, known := keyenc.KindNamed(words[0])
		enc, fits := keyenc.EncodingNamed(words[len(words)-1])
		if known && fits && enc.Fits(kind) {
			return keyenc.Image{Enc: enc, Kind: kind, Names: r.enumNames(variable)}
		}
	}
	return keyenc.Image{Enc: keyenc.EncVerbatim, Kind: keyenc.KindString}
}

// enumNames returns the enum names that the variable can take in keys.
func (r recordLines) enumNames(variable string) (names []string) {
	for _, line := range r.names {
		name, isName := strings.CutPrefix(line, lineName)
		if name, of, _ := strings.Cut(name, " of "); isName && of == variable {
			names = append(names, name)
		}
	}
	return names
}

// at returns the slot at position i.
func (s keyShape) at(i int) (slot, bool) {
	if i < len(s.slots) {
		return s.slots[i], true
	}
	if !s.tail {
		return slot{}, false
	}
	return s.slots[len(s.slots)-1], true
}

// intersect returns a key that matches both shapes.
func (s keyShape) intersect(o keyShape) (witness string, ok bool) {
	n := max(len(s.slots), len(o.slots))
	tokens := make([]string, 0, n)
	for i := range n {
		x, okX := s.at(i)
		y, okY := o.at(i)
		if !okX || !okY {
			return "", false
		}
		token, ok := x.intersect(y)
		if !ok {
			return "", false
		}
		tokens = append(tokens, token)
	}
	return strings.Join(tokens, "."), true
}

// slot is the set of possible tokens at one position: a literal or an image.
type slot struct {
	literal string
	image   keyenc.Image
}

func (s slot) intersect(o slot) (string, bool) {
	switch {
	case s.literal != "" && o.literal != "":
		return s.literal, s.literal == o.literal
	case s.literal != "":
		return s.literal, o.image.Contains(s.literal)
	case o.literal != "":
		return o.literal, s.image.Contains(o.literal)
	}
	return keyenc.Common(s.image, o.image)
}

// image returns the variable's possible tokens. For a tail, it applies to each token.
func (v *Var) image() keyenc.Image {
	kind := v.Kind
	if v.Tail && v.Enc == keyenc.EncESC {
		kind = keyenc.KindTail
	}
	m := keyenc.Image{Enc: v.Enc, Kind: kind}
	if v.Enc == keyenc.EncEnumName {
		values := v.Field().Enum().Values()
		for i := range values.Len() {
			m.Names = append(m.Names, string(values.Get(i).Name()))
		}
	}
	return m
}

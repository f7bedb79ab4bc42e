package rowtext

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/typedfold/fold/internal/row/secret"
)

var (
	// ErrNothingToKeep is the reason for refusing a placeholder that has no stored value.
	ErrNothingToKeep = errors.New(secret.Placeholder + " keeps the stored value, but there is none; " +
		"give the value, which fold get --show-secrets prints")
	errUnclearElement = errors.New(secret.Placeholder + " keeps the stored value, but it is unclear which stored element this is; " +
		"leave its other fields as they are, or give the value, which fold get --show-secrets prints")
)

// isPlaceholder reports whether n is the placeholder. Without its quotes, YAML reads that as a list.
func isPlaceholder(n *node) bool {
	if n.kind == list && len(n.kids) == 1 {
		return n.kids[0].kind == plain && "["+n.kids[0].text+"]" == secret.Placeholder
	}
	return strings.TrimSpace(n.text) == secret.Placeholder
}

// hasPlaceholder reports whether one of the nodes is the placeholder, at any depth.
func hasPlaceholder(nodes []node) bool {
	return slices.ContainsFunc(nodes, func(n node) bool { return n.text == secret.Placeholder || hasPlaceholder(n.kids) })
}

// isKept reports whether n is the placeholder of a secret. In any other field that is ordinary text.
func (p place) isKept(n *node) bool { return p.marked && isPlaceholder(n) }

// keeps reports whether isKept is true of n or of a node in it.
func (p place) keeps(n *node) bool {
	return p.isKept(n) || slices.ContainsFunc(n.kids, func(kid node) bool { return p.below(n, &kid).keeps(&kid) })
}

// without returns a copy of n that lacks the nodes for which drop is true.
func (p place) without(n *node, drop func(place, *node) bool) node {
	out := *n
	out.kids = nil
	for i := range n.kids {
		kid := &n.kids[i]
		if at := p.below(n, kid); !drop(at, kid) {
			out.kids = append(out.kids, at.without(kid, drop))
		}
	}
	return out
}

// kept holds the fields of a row that has placeholders.
type kept struct {
	place
	fields node
}

// setAside returns the fields of a row without the placeholders. If there are any, it saves all fields for Complete.
func (p place) setAside(fields []node, row *Row) []node {
	n := node{kind: mapping, kids: slices.Clone(fields)}
	if !p.keeps(&n) {
		return fields
	}
	if !row.Delete {
		row.Keeps, row.kept = true, &kept{p, n}
	}
	return p.without(&n, place.isKept).kids
}

// incomplete names the fields that have placeholders, in the form that Reader.report takes. k may be nil.
func (k *kept) incomplete() (fields []Mistake) {
	if k == nil {
		return nil
	}
	for i := range k.fields.kids {
		if kid := &k.fields.kids[i]; k.below(&k.fields, kid).keeps(kid) {
			fields = append(fields, Mistake{Field: kid.name})
		}
	}
	return fields
}

// Complete returns the row's message with the values of stored in place of the placeholders. stored is nil if there is no
// row, or it can't be decoded. The error is a *Mistakes.
func (row Row) Complete(stored proto.Message) (proto.Message, error) {
	k := row.kept
	if k == nil {
		return row.Message, nil
	}
	members, _ := messageMembers(stored, k.types) // without a text form it has nothing to keep
	r, m := Reader{Types: k.types, file: row.File, hasSecrets: true}, row.Message.ProtoReflect().New()
	whole := r.fill(k.place, &k.fields, &node{kind: mapping, kids: members})
	if r.Err() == nil {
		r.fields(whole.kids, m)
	}
	return m.Interface(), r.Err()
}

// fill returns a copy of n with the placeholders replaced. stored is the same part of the stored row, or nil.
func (r *Reader) fill(p place, n, stored *node) node {
	if p.marked {
		r.hideBelow()
	}
	out := *n
	switch {
	case p.isKept(n) && stored == nil:
		r.fail(n.line, "%v", ErrNothingToKeep)
	case p.isKept(n):
		out = *stored
		out.name, out.line = n.name, n.line
	case !p.keeps(n):
	case n.kind == list:
		out.kids = r.fillElements(p, n, stored)
	default:
		out.kids = slices.Clone(n.kids)
		for i := range n.kids {
			kid := &n.kids[i]
			r.enter(kid.name)
			out.kids[i] = r.fill(p.below(n, kid), kid, p.storedMember(n, kid, stored))
			r.leave()
		}
	}
	return out
}

// storedMember returns the member of stored that corresponds to a member of n, or nil.
func (p place) storedMember(n, kid, stored *node) *node {
	if stored == nil || p.md != nil && p.md.FullName() == anyName && p.packed(n) != p.packed(stored) {
		return nil
	}
	if fd := p.below(n, kid).field; fd != nil {
		return stored.member(fd.TextName())
	}
	return stored.member(kid.name)
}

// fillElements fills the elements of a list. An element is identified by its fields that are not secret. Where those are
// equal in several, the position decides, provided that no element was added, removed, moved or changed.
func (r *Reader) fillElements(p place, n, stored *node) []node {
	if stored == nil {
		stored = &node{}
	}
	given, givenAt := p.identities(n)
	had, hadAt := p.identities(stored)
	unchanged := slices.Equal(given, had)
	out := slices.Clone(n.kids)
	for i := range n.kids {
		kid, id := &n.kids[i], given[i]
		r.enter(fmt.Sprintf("[%d]", i))
		switch {
		case !p.keeps(kid):
		case len(had) == 0:
			r.fail(kid.line, "%v", ErrNothingToKeep)
		case !p.marked && unchanged:
			out[i] = r.fill(p, kid, &stored.kids[i])
		case !p.marked && len(givenAt[id]) == 1 && len(hadAt[id]) == 1:
			out[i] = r.fill(p, kid, &stored.kids[hadAt[id][0]])
		default:
			r.fail(kid.line, "%v", errUnclearElement)
		}
		r.leave()
	}
	return out
}

// identities returns each element of a list without its secrets and in one spelling, and the positions of each result.
func (p place) identities(n *node) (ids []string, at map[string][]int) {
	ids, at = make([]string, len(n.kids)), map[string][]int{}
	if p.marked {
		return ids, at
	}
	for i := range n.kids {
		visible := p.without(&n.kids[i], func(at place, _ *node) bool { return at.marked })
		r, m := Reader{Types: p.types}, dynamicpb.NewMessage(p.md)
		r.message(&visible, m)
		b, err := proto.MarshalOptions{Deterministic: true, AllowPartial: true}.Marshal(m)
		if err != nil || r.Err() != nil {
			b = appendJSON(nil, &visible)
		}
		ids[i] = string(b)
		at[ids[i]] = append(at[ids[i]], i)
	}
	return ids, at
}

package rowtext

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/row/secret"
)

const anyName = "google.protobuf.Any"

// place is what the schema says about a node. A list has the same place as its elements. The zero place hides nothing.
type place struct {
	types  Resolver
	field  protoreflect.FieldDescriptor     // nil for a row, and for a member that is no field
	md     protoreflect.MessageDescriptor   // of a message or a map; otherwise nil
	marked bool                             // the field, or one around it, has debug_redact
	bytes  bool                             // the field or the map's value has bytes, or a BytesValue
	keys   [][]protoreflect.FieldDescriptor // the paths from here to key fields
}

func rowPlace(t *schema.Table, md protoreflect.MessageDescriptor, types Resolver) place {
	if types == nil {
		types = protoregistry.GlobalTypes
	}
	p := place{types: types, md: md}
	for i := range t.Vars {
		p.keys = append(p.keys, t.Vars[i].Path)
	}
	return p
}

// secret reports whether the node is hidden. A key field is not, since the key shows it and a row needs it.
func (p place) secret() bool { return p.marked && len(p.keys) == 0 }

// below returns the place of a member or an element of n.
func (p place) below(n, kid *node) place {
	if n.kind == list {
		return p
	}
	next, md := place{types: p.types, marked: p.marked}, p.md
	if md != nil && md.FullName() == anyName {
		md = p.packed(n)
	}
	switch {
	case md == nil:
	case md.FullName() == anyName: // an Any in an Any is its member "value"
		next.md = md
	case md.IsMapEntry():
		value := md.Fields().ByName("value")
		next.md, next.bytes = value.Message(), holdsBytes(value)
	default:
		next.field = findField(p.types, md, kid.name)
	}
	if next.field == nil {
		return next
	}
	next.md, next.marked = next.field.Message(), p.marked || secret.Marked(next.field)
	next.bytes = holdsBytes(next.field)
	for _, path := range p.keys {
		if len(path) > 0 && path[0].Number() == next.field.Number() {
			next.keys = append(next.keys, path[1:])
		}
	}
	return next
}

func holdsBytes(fd protoreflect.FieldDescriptor) bool {
	return fd.Kind() == protoreflect.BytesKind || fd.Message() != nil && fd.Message().FullName() == "google.protobuf.BytesValue"
}

// packed returns the type of the message in an Any, or nil.
func (p place) packed(n *node) protoreflect.MessageDescriptor {
	url := n.member("@type")
	if url == nil {
		return nil
	}
	mt, err := p.types.FindMessageByURL(url.text)
	if err != nil {
		return nil
	}
	return mt.Descriptor()
}

// hide returns a copy of n with the placeholder for each secret. It returns nil for nil.
func (p place) hide(n *node) *node {
	switch {
	case n == nil || p.md == nil && !p.marked:
		return n
	case p.secret():
		return new(textNode(n.name, secret.Placeholder))
	}
	out := *n
	out.kids = slices.Clone(n.kids)
	for i := range n.kids {
		out.kids[i] = *p.below(n, &n.kids[i]).hide(&n.kids[i])
	}
	return &out
}

// appendSecrets appends the secrets in n, which may be nil, for a comparison.
func (p place) appendSecrets(b []byte, n *node) []byte {
	switch {
	case n == nil:
		return b
	case p.secret():
		return append(appendJSON(b, n), ',')
	}
	for i := range n.kids {
		b = p.below(n, &n.kids[i]).appendSecrets(b, &n.kids[i])
	}
	return b
}

// hiddenMembers is messageMembers with the placeholder for each secret.
func hiddenMembers(t *schema.Table, m proto.Message, types Resolver) ([]node, error) {
	members, err := messageMembers(m, types)
	if err != nil {
		return nil, secret.Scrub(err, m)
	}
	return rowPlace(t, m.ProtoReflect().Descriptor(), types).hide(&node{kind: mapping, kids: members}).kids, nil
}

// HiddenJSON returns a message of t as compact JSON, with the placeholder for each secret.
func HiddenJSON(t *schema.Table, m proto.Message, types Resolver) ([]byte, error) {
	members, err := hiddenMembers(t, m, types)
	if err != nil {
		return nil, err
	}
	return appendJSON(nil, &node{kind: mapping, kids: members}), nil
}

// shownName returns a member's name for a mistake, unless it may be part of a mistyped secret, as in {key:abc} or
// {key: ab,c}.
func (r *Reader) shownName(n *node) string {
	if r.hasSecrets && (n.kind == null || !protoreflect.FullName(n.name).IsValid()) {
		return secret.Placeholder
	}
	return n.name
}

// hideBelow leaves the names below the current field out of mistakes, until that field is left.
func (r *Reader) hideBelow() {
	if r.shownSteps == 0 {
		r.shownSteps = len(r.path)
	}
}

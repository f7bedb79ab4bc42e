package rowcodec

import (
	"bytes"
	"cmp"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// encodePlain encodes CODEC_JSON_VALUE, or for any other codec CODEC_JSON. Names are sorted.
func (s *codecs) encodePlain(m proto.Message, c foldv1.Codec) ([]byte, error) {
	p := patcher{plain: true, err: proto.CheckInitialized(m)}
	root, ok := s.rootOf(c, m)
	if !ok {
		return []byte("null"), p.err
	}
	p.write(root, nil, nil)
	return p.out, p.err
}

// write appends the JSON of it. old is the text that was in its place, and like is a neighbor whose forms a new value
// takes. Either may be nil.
func (p *patcher) write(it item, old, like *node) {
	if m := it.message(); m != nil && it.filled == nil {
		old = p.source(m, old)
	}
	same, isAny := old != nil && !old.unset && old.sum == p.sum(it.v), it.message() != nil && it.message().Descriptor().FullName() == anyName
	it = it.unwrapped()
	kind := it.kind()
	// An equal object or list may consist of other messages, whose text differs in what the schema can't hold.
	if same && (kind == 0 || kind != old.kind() || isAny) {
		p.out = append(p.out, old.text...)
		return
	}
	if kind == 0 {
		if it.fd != nil && it.fd.ContainingMessage().FullName() == valueName {
			like = nil // the neighbors of an untyped value say nothing about it
		}
		p.leaf(it, cmp.Or(old.formOf(it), like.formOf(it)))
		return
	}
	if old.kind() != kind {
		old = nil
	}
	if like.kind() != kind {
		like = nil
	}
	if kind == '[' {
		p.list(it, old, like)
	} else {
		p.object(it, old, like)
	}
}

// source returns the text that m continues, or nil. A message that was read takes its own along. Any other continues the text
// in its place, unless that would copy or drop a skipped member.
func (p *patcher) source(m protoreflect.Message, place *node) *node {
	if own := p.origins[m.Interface()]; own != nil || p.err != nil || p.origins == nil {
		return own
	}
	sum := p.sum(protoreflect.ValueOfMessage(m))
	if place != nil && !place.unset && place.sum == sum {
		return place
	}
	if place != nil && place.kept && place.skipped != nil {
		p.refuse(place.skippedPath(), "the schema lacks this member, and its message was moved and replaced; do that in separate calls")
	}
	if equal := p.partial[content{m.Descriptor().FullName(), sum}]; equal != nil {
		p.refuse(equal.skippedPath(), "the schema lacks this member, and this may be a copy of the message that has it; "+
			"move the messages that the function receives instead of copies")
	}
	return place
}

func (p *patcher) writeAt(s step, it item, old, like *node) {
	p.path = append(p.path, s)
	p.write(it, old, like)
	p.path = p.path[:len(p.path)-1]
}

func (p *patcher) object(it item, old, like *node) {
	o, err := it.object()
	if err != nil {
		p.refuse("", err.Error())
	}
	if old != nil && old.message != o.message() { // an Any with other content
		old = nil
	}
	w := p.open('{', old)
	for _, c := range w.old.children {
		s := o.find(c.slot)
		known := w.old.bySlot[c.slot] == c
		if known && s == nil && !c.unset {
			continue
		}
		w.next(c)
		p.out = append(append(p.out, c.quotedName...), c.colon...)
		if known && s != nil {
			p.writeAt(step{name: &c.name}, s.item, c, like.member(c.slot))
		} else {
			p.out = append(p.out, c.text...)
		}
	}
	for i := range o.slots {
		s := &o.slots[i]
		implied, isImplied := w.old.implied[s.name]
		if w.old.bySlot[s.name] != nil || !s.set && (old != nil || !p.plain) || isImplied && implied == p.sum(s.v) {
			continue
		}
		model := like.member(s.name)
		if o.md == nil {
			model = cmp.Or(old.last(), like.last())
		}
		w.next(nil)
		p.text(p.spelling(s, o, model))
		p.out = append(p.out, w.colon()...)
		p.writeAt(step{name: &s.name}, s.item, nil, model)
	}
	w.close('}')
}

// spelling returns the name for a new member: that of its model, or else the kind of name that the value's others have.
func (p *patcher) spelling(s *slot, o object, model *node) string {
	switch {
	case o.md == nil || o.boxed || s.name == typeMember:
	case model != nil:
		return model.name
	case p.ownNames && !p.jsonNames && fieldNamed(o.md, s.fd.TextName()) == s.fd:
		return s.fd.TextName()
	}
	return s.name
}

// member returns the child in a slot, or nil. n may be nil.
func (n *node) member(slot string) *node {
	if n == nil {
		return nil
	}
	return n.bySlot[slot]
}

// last returns the last child, or nil. n may be nil.
func (n *node) last() *node {
	if n == nil || len(n.children) == 0 {
		return nil
	}
	return n.children[len(n.children)-1]
}

// formOf returns n if it was read as the same field as it, and otherwise nil. n may be nil.
func (n *node) formOf(it item) *node {
	if n == nil || n.fd != it.fd || n.kind() == 'n' {
		return nil
	}
	return n
}

// layout writes the punctuation of an object or array with the white space of its old text.
type layout struct {
	p     *patcher
	old   *node
	begun bool
}

var noText node

func (p *patcher) open(bracket byte, old *node) layout {
	p.out = append(p.out, bracket)
	return layout{p: p, old: cmp.Or(old, &noText)}
}

// next writes what precedes a child. c is its old text, or nil.
func (w *layout) next(c *node) {
	out, children := w.p.out, w.old.children
	switch {
	case !w.begun && len(children) > 0:
		out = append(out, children[0].gap...)
	case !w.begun:
	case c != nil && bytes.Contains(c.gap, []byte(",")):
		out = append(out, c.gap...)
	case len(children) > 1:
		out = append(out, w.old.last().gap...)
	case len(children) == 1 && len(children[0].gap) > 0:
		out = append(append(out, ','), children[0].gap...)
	case bytes.HasSuffix(w.colon(), []byte(" ")):
		out = append(out, ", "...)
	default:
		out = append(out, ',')
	}
	w.p.out, w.begun = out, true
}

func (w *layout) colon() []byte {
	if c := w.old.last(); c != nil {
		return c.colon
	}
	return []byte(":")
}

func (w *layout) close(bracket byte) {
	if w.begun == (len(w.old.children) > 0) {
		w.p.out = append(w.p.out, w.old.closing...)
	}
	w.p.out = append(w.p.out, bracket)
}

func (p *patcher) list(it item, old, like *node) {
	w, list := p.open('[', old), it.v.List()
	sources := p.align(it.fd, list, w.old.children)
	for i := range list.Len() {
		var source *node
		if sources != nil && sources[i] >= 0 {
			source = old.children[sources[i]]
		}
		w.next(source)
		p.writeAt(step{index: i}, item{fd: it.fd, v: list.Get(i)}, source, cmp.Or(old.last(), like.last()))
	}
	w.close(']')
}

// originOf returns the text that v was read from, if v is a message that bind has seen.
func (p *patcher) originOf(v protoreflect.Value) *node {
	if m := (item{v: v}).message(); m != nil {
		return p.origins[m.Interface()]
	}
	return nil
}

package rowcodec

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// Edit encodes a changed message so that the rest of its JSON value stays as it was. It is for one use.
type Edit struct {
	table *Table
	codec foldv1.Codec // that read the value
	value []byte
	given proto.Message
	root  *node // nil if the value is empty or is not JSON
	patcher
}

// Edit begins a change of a value that decodes to m, whose key fields are filled. Call it before m is changed. It retains value.
func (c *Table) Edit(value []byte, contentType string, m proto.Message) (*Edit, error) {
	e := &Edit{table: c, codec: c.codecs.readerOf(value, contentType), value: value, given: m}
	if contentTypeOf(e.codec) != contentTypeJSON {
		return e, nil
	}
	e.patcher = patcher{
		plain:   c.Schema.Codec != foldv1.Codec_CODEC_PROTOJSON,
		summer:  summer{maphash.MakeSeed(), map[proto.Message]uint64{}},
		origins: map[proto.Message]*node{},
		names:   map[protoreflect.EnumNumber]*node{},
		partial: map[content]*node{},
	}
	text := TrimJSON(value)
	if len(text) == 0 {
		text = []byte("null")
	}
	var err error
	if e.root, err = parseTree(text); err != nil {
		return nil, c.codecs.jsonError(err)
	}
	root, _ := c.codecs.rootOf(e.codec, m)
	e.bind(e.root, root)
	clear(e.messages)
	return e, e.err
}

// readerOf returns the codec that decodes a valid value.
func (s *codecs) readerOf(value []byte, contentType string) foldv1.Codec {
	first, sure := s.chosen(contentType)
	for _, c := range s.all {
		if !sure && s.decodeAs(c, value, s.binary.New()) == nil {
			return c
		}
	}
	return first
}

// rootOf returns what a JSON codec holds of m, and false if that is an unset field with presence.
func (s *codecs) rootOf(c foldv1.Codec, m proto.Message) (item, bool) {
	if c != foldv1.Codec_CODEC_JSON_VALUE {
		return item{v: protoreflect.ValueOfMessage(m.ProtoReflect()), filled: s.filled}, true
	}
	below, _ := s.filled.below(s.payload)
	if s.payload.HasPresence() && !m.ProtoReflect().Has(s.payload) {
		return item{}, false
	}
	return item{s.payload, m.ProtoReflect().Get(s.payload), below}, true
}

// Encode returns the value to write for m, which may be the message that Edit was given. It returns a *PathError if that
// would lose or misplace something that the schema lacks.
func (e *Edit) Encode(m proto.Message) ([]byte, error) {
	value, err := e.encode(m)
	return value, scrub(err, m)
}

func (e *Edit) encode(m proto.Message) ([]byte, error) {
	written := e.table.Schema.Codec
	if e.root == nil || e.codec != written {
		return e.convert(m)
	}
	if err := proto.CheckInitialized(m); err != nil {
		return nil, err
	}
	root, ok := e.table.codecs.rootOf(written, m)
	if e.sum(root.v) == e.root.sum && (!ok || e.root.kind() == 'n') {
		return e.value, nil
	}
	e.sameRoot = m == e.given
	e.takeStock()
	text := TrimJSON(e.value)
	start := bytes.Index(e.value, text)
	if len(text) == 0 {
		start = len(e.value)
	}
	e.out = append(e.out, e.value[:start]...)
	if !ok {
		e.out = append(e.out, "null"...)
	} else if written == foldv1.Codec_CODEC_JSON && e.root.kind() == 'n' {
		e.object(root, &node{text: []byte("{}"), message: m.ProtoReflect().Descriptor().FullName(), implied: e.root.implied}, nil)
	} else {
		e.write(root, e.root, nil)
	}
	e.out = append(e.out, e.value[start+len(text):]...)
	if e.err != nil {
		return nil, e.err
	}
	return e.out, e.verify(m)
}

// takeStock compares the messages that were read with those that sum has just seen, which are all that will be written.
func (p *patcher) takeStock() {
	gained := map[content]int{}
	for m, sum := range p.messages {
		gained[content{proto.MessageName(m), sum}]++
	}
	for read, n := range p.origins {
		_, n.kept = p.messages[read]
		gained[content{proto.MessageName(read), n.sum}]--
	}
	// Where there are more of a kind than before, one in a new place need not have been moved.
	maps.DeleteFunc(p.partial, func(c content, _ *node) bool { return gained[c] > 0 })
}

// convert encodes m anew, since the value is not JSON or is in another codec than the written one.
func (e *Edit) convert(m proto.Message) ([]byte, error) {
	lost := func(path string) error {
		return &PathError{Path: strings.TrimPrefix(path, "."), Why: fmt.Sprintf(
			"it is not read into the message, so rewriting the row in %v would drop it; add a field for it, or replace the row with Put", e.table.Schema.Codec)}
	}
	if e.root != nil && e.root.skipped != nil {
		return nil, lost(e.root.skippedPath())
	}
	if e.codec == foldv1.Codec_CODEC_PROTO && e.table.Schema.Codec != e.codec {
		if path, ok := UnknownField(m); ok {
			return nil, lost(path)
		}
	}
	return e.table.EncodeWhole(m)
}

// UnknownField returns the path to the first binary field in m that its schema lacks, which ends in "?".
func UnknownField(m proto.Message) (path string, found bool) {
	return unknownField(m.ProtoReflect(), protoregistry.GlobalTypes)
}

// unknownField is like UnknownField, but looks only into the Anys of the given types, which may be nil.
func unknownField(m protoreflect.Message, types *protoregistry.Types) (path string, found bool) {
	_ = protorange.Options{Resolver: types}.Range(m, func(v protopath.Values) error {
		if v.Index(-1).Step.Kind() != protopath.UnknownAccessStep {
			return nil
		}
		path, found = v.Path[1:].String(), true
		return protorange.Terminate
	}, nil)
	return path, found
}

// verify returns an error unless the patched value reads as m.
func (e *Edit) verify(m proto.Message) error {
	s, read := &e.table.codecs, e.table.New()
	if err := s.decodeAs(s.all[0], e.out, read); err != nil {
		return fmt.Errorf("the changed value can't be read: %w", err)
	}
	s.setZeroKeys(read)
	for _, path := range s.filled {
		from, to := m.ProtoReflect(), read.ProtoReflect()
		for _, fd := range path[:len(path)-1] {
			from, to = from.Get(fd).Message(), to.Mutable(fd).Message()
		}
		if last := path[len(path)-1]; from.Has(last) {
			to.Set(last, from.Get(last))
		}
	}
	want, _ := s.encodePlain(m, s.all[0])
	if got, _ := s.encodePlain(read, s.all[0]); !bytes.Equal(got, want) {
		return errors.New("the changed value would be read as another message; replace the row with Put")
	}
	return nil
}

// patcher writes items as JSON. It copies the text of each one that has not changed since bind. Without bind, it writes all anew.
type patcher struct {
	plain bool // not ProtoJSON
	summer
	origins map[proto.Message]*node           // the text that each message was read from
	names   map[protoreflect.EnumNumber]*node // the unknown enum names
	partial map[content]*node                 // the messages with skipped members
	// Whether members have a field's JSON name and its own name, among the fields that have two.
	jsonNames, ownNames bool
	sameRoot            bool // the message that was read is the one to write
	assigned            bool // Replace has changed the message, and not a function of the user's

	out  []byte
	path []step
	err  error // the first
}

// content is the same for equal messages.
type content struct {
	message protoreflect.FullName
	sum     uint64
}

// step is a name, or if that is nil an index.
type step struct {
	name  *string
	index int
}

func (s step) String() string {
	if s.name == nil {
		return fmt.Sprintf("[%d]", s.index)
	}
	return "." + Clip(*s.name, 100)
}

// refuse records an error at the current path, followed by below.
func (p *patcher) refuse(below, why string) {
	if p.err != nil {
		return
	}
	var path strings.Builder
	for _, s := range p.path {
		path.WriteString(s.String())
	}
	p.err = &PathError{Path: strings.TrimPrefix(path.String()+below, "."), Why: why}
}

// skippedPath returns the path from n to its first skipped member.
func (n *node) skippedPath() string {
	var path strings.Builder
	for ; n.skipped != nil; n = n.skipped {
		s := step{name: &n.skipped.name}
		for n.kind() == '[' && n.children[s.index] != n.skipped {
			s.index++
		}
		if n.kind() == '[' {
			s.name = nil
		}
		path.WriteString(s.String())
	}
	return path.String()
}

// bind records in n and its children that they were read as it.
func (p *patcher) bind(n *node, it item) {
	n.sum = p.sum(it.v)
	m := it.message()
	it = it.unwrapped()
	n.fd = it.fd
	switch kind := it.kind(); {
	case kind == 0:
		if number, ok := it.v.Interface().(protoreflect.EnumNumber); ok && n.kind() == '"' && isUnknownName(it.fd.Enum(), number) {
			p.names[number] = n
		}
	case kind == '{':
		p.bindObject(n, it)
	case len(n.children) != it.v.List().Len():
		p.refuse(string(it.fd.Name()), "the schema can't hold one of its elements; replace the row with Put")
	default:
		for i, c := range n.children {
			p.bind(c, item{fd: it.fd, v: it.v.List().Get(i)})
			if c.skipped != nil {
				n.skipped = cmp.Or(n.skipped, c)
			}
		}
	}
	if m != nil && it.filled == nil && (it.kind() == 0 || n.kind() == it.kind()) {
		p.origins[m.Interface()] = n
		if n.skipped != nil {
			p.partial[content{m.Descriptor().FullName(), n.sum}] = n
		}
	}
}

func (p *patcher) bindObject(n *node, it item) {
	o, err := it.object()
	p.err = cmp.Or(p.err, err)
	n.message, n.bySlot = o.message(), make(map[string]*node, len(n.children))
	for _, c := range n.children {
		var known bool
		if c.slot, known = p.slotOf(c.name, o, it); known {
			n.bySlot[c.slot] = c
			if s := o.find(c.slot); s != nil {
				p.bind(c, s.item)
			} else {
				c.unset = true
			}
		}
		if !known || c.skipped != nil {
			n.skipped = cmp.Or(n.skipped, c)
		}
	}
	for _, s := range o.slots {
		if s.set && s.filled != nil {
			if n.implied == nil {
				n.implied = map[string]uint64{}
			}
			n.implied[s.name] = p.sum(s.v)
		}
	}
}

// slotOf returns the name of the slot that a member fills, or false if it is skipped.
func (p *patcher) slotOf(member string, o object, it item) (string, bool) {
	if o.md == nil {
		return mapSlot(it.fd, member), true
	}
	if o.boxed || member == typeMember && o.md != it.message().Descriptor() {
		return member, o.find(member) != nil
	}
	fd := fieldNamed(o.md, member)
	if _, isFilled := it.filled.below(fd); fd == nil || isFilled {
		return "", false
	}
	if fd.JSONName() != fd.TextName() {
		p.jsonNames, p.ownNames = p.jsonNames || member == fd.JSONName(), p.ownNames || member != fd.JSONName()
	}
	return fd.JSONName(), true
}

package rowtext

import (
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/typedfold/fold/internal/row/secret"
)

// Edit sets or clears one field of a dynamic message, or one entry of a map. Its Field hides the keys in a secret.
type Edit struct {
	fieldPath
	// PlaceholderAsText is true if the value has the placeholder in a field that is no secret.
	PlaceholderAsText bool

	value    protoreflect.Value // invalid to clear the field
	isSecret bool
}

// Unset returns the edit that clears the field at a dotted path.
func Unset(t Table, path string) (*Edit, error) {
	e, md := &Edit{}, t.Type.Descriptor()
	for names := strings.Split(path, "."); len(names) > 0; {
		fd := findField(nil, md, names[0])
		if fd == nil {
			return nil, e.noField(t.Schema, md, names[0])
		}
		e.Field, names = strings.TrimPrefix(e.Field+"."+fd.TextName(), "."), names[1:]
		e.isSecret = e.isSecret || secret.Marked(fd)
		s := step{field: fd}
		if fd.IsMap() && len(names) > 0 {
			hidden := e.Field + "." + secret.Placeholder
			var err error
			if names, err = e.readKey(&s, names); err != nil {
				return nil, err
			}
			if e.isSecret {
				e.Field = hidden
			}
		}
		md = s.element().Message()
		isIndivisible := fd.IsList() || isSingleValue(s.element()) || isUntyped(md)
		if isIndivisible && len(names) > 0 {
			return nil, badArgument("write "+e.Field+"=VALUE", "field %s can be changed only as a whole", e.Field)
		}
		e.steps = append(e.steps, s)
	}
	return e, nil
}

// Set returns the edit that gives a value to the field at a dotted path. A scalar is the text as it is, and any other
// value is YAML or JSON. Errors do not quote the text.
func Set(t Table, types Resolver, path, text string) (*Edit, error) {
	e, err := Unset(t, path)
	if err != nil {
		return nil, err
	}
	last := e.steps[len(e.steps)-1]
	fd := last.field
	if last.key.IsValid() {
		fd = last.element()
	}

	n, hint := node{kind: quoted, text: text}, ""
	if fd.IsList() || !isSingleValue(fd) {
		hint = "give the value in YAML or JSON, such as [a, b] or {name: a}; to clear the field, use --unset"
		var bad *flaw
		if n, bad = parseDocument(text); bad != nil {
			return nil, badArgument(hint, "field %s: %s", e.Field, bad.reason)
		}
	}
	at := rowPlace(t.Schema, fd.Message(), types)
	at.keys, at.marked = nil, e.isSecret
	if at.keeps(&n) {
		return nil, badArgument("give the secret itself; to keep it, set only the other fields",
			"field %s has %s in place of a secret", e.Field, secret.Placeholder)
	}
	e.PlaceholderAsText = hasPlaceholder([]node{n})

	r := Reader{Types: types, hasSecrets: t.HasSecrets, leftOut: t.LeftOut}
	r.enter(e.Field)
	if e.isSecret {
		r.hideBelow()
	}
	e.value = r.wholeField(&n, fd)
	if r.mistakes.Count > 0 {
		first := r.mistakes.List[0]
		return nil, badArgument(hint, "field %s: %s", first.Field, first.Reason)
	}
	return e, nil
}

// parseDocument parses a short text in YAML or JSON.
func parseDocument(text string) (node, *flaw) {
	y := yamlParser{budget: aliasBytes}
	root, bad := y.load(text, 1)
	if bad != nil {
		return node{}, bad
	}
	return y.convertRoot(root)
}

// wholeField returns the value of a field of a dynamic message, also of a list or a map.
func (r *Reader) wholeField(n *node, fd protoreflect.FieldDescriptor) protoreflect.Value {
	if !fd.IsList() && !fd.IsMap() {
		return r.dynamicValue(n, fd)
	}
	v := dynamicpb.NewMessage(fd.ContainingMessage()).NewField(fd)
	if fd.IsList() {
		r.list(n, fd, v.List())
	} else {
		r.entries(n, fd, v.Map())
	}
	return v
}

// Contradicts reports whether the result of two edits would depend on their order. That is so if one's field is or
// contains the other's, or if they set different members of a oneof.
func (e *Edit) Contradicts(other *Edit) bool {
	for i := range min(len(e.steps), len(other.steps)) {
		a, b := e.steps[i], other.steps[i]
		if a.field != b.field {
			oneof := a.field.ContainingOneof()
			return oneof != nil && oneof == b.field.ContainingOneof() && e.value.IsValid() && other.value.IsValid()
		}
		if a.key.IsValid() && b.key.IsValid() && !a.key.Value().Equal(b.key.Value()) {
			return false
		}
	}
	return true
}

// Apply changes row, which then shares the value with e. It creates the messages around a field that it sets, but not
// those around one that it clears.
func (e *Edit) Apply(row proto.Message) {
	m, last := row.ProtoReflect(), e.steps[len(e.steps)-1]
	for _, s := range e.steps[:len(e.steps)-1] {
		switch {
		case !e.value.IsValid() && !s.isIn(m):
			return
		case s.key.IsValid():
			m = m.Mutable(s.field).Map().Mutable(s.key).Message()
		default:
			m = m.Mutable(s.field).Message()
		}
	}

	switch {
	case last.key.IsValid() && e.value.IsValid():
		m.Mutable(last.field).Map().Set(last.key, e.value)
	case last.key.IsValid():
		m.Mutable(last.field).Map().Clear(last.key)
	case e.value.IsValid():
		m.Set(last.field, e.value)
	default:
		m.Clear(last.field)
	}
}

// isIn reports whether m has the step's field, or its entry of a map.
func (s step) isIn(m protoreflect.Message) bool {
	if s.key.IsValid() {
		return m.Get(s.field).Map().Has(s.key)
	}
	return m.Has(s.field)
}

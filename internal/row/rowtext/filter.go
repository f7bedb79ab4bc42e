package rowtext

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/row/secret"
	"github.com/typedfold/fold/internal/sys/casefold"
	"github.com/typedfold/fold/internal/sys/typo"
)

// Filter selects the messages in which one field has a given value.
type Filter struct {
	fieldPath
	want protoreflect.Value
}

// fieldPath leads from a table's message to a field, or to the entry of a map.
type fieldPath struct {
	// Field is the field's dotted path, in proto names.
	Field string

	steps []step
}

// step is one field of a path. A map has the key of an entry too.
type step struct {
	field protoreflect.FieldDescriptor
	key   protoreflect.MapKey
	// foldsKey and foldsValue are true if an index ignores letter case in the key, and in the string of the last step.
	foldsKey, foldsValue bool
}

// element returns the type of the values that the step leads to.
func (s step) element() protoreflect.FieldDescriptor {
	if s.field.IsMap() {
		return s.field.MapValue()
	}
	return s.field
}

// isSingleValue reports whether the values of fd are written as one scalar.
func isSingleValue(fd protoreflect.FieldDescriptor) bool {
	md := fd.Message()
	return md == nil || isWrapper(md) ||
		slices.Contains([]protoreflect.FullName{"google.protobuf.Timestamp", "google.protobuf.Duration", "google.protobuf.FieldMask"}, md.FullName())
}

func isWrapper(md protoreflect.MessageDescriptor) bool {
	return md.ParentFile().Path() == "google/protobuf/wrappers.proto"
}

// isUntyped reports whether the schema does not say what a message of type md holds. md may be nil.
func isUntyped(md protoreflect.MessageDescriptor) bool {
	return md != nil && (md.FullName() == anyName || md.ParentFile().Path() == "google/protobuf/struct.proto")
}

// ProtoPath returns a dotted path with proto names in place of JSON names. It leaves unknown names as they are.
func ProtoPath(md protoreflect.MessageDescriptor, path string) string {
	names := strings.Split(path, ".")
	for i := 0; i < len(names) && md != nil; i++ {
		fd := findField(nil, md, names[i])
		if fd == nil {
			break
		}
		names[i], md = fd.TextName(), fd.Message()
	}
	return strings.Join(names, ".")
}

// argumentError is an error in a path or its value, with advice for the user.
type argumentError struct {
	error
	hint string
}

func (e argumentError) Hint() string { return e.hint }

func badArgument(hint, format string, args ...any) error {
	return argumentError{fmt.Errorf(format, args...), hint}
}

// NewFilter returns the filter for a dotted path in a table's message md. The value is read as in a row.
// It refuses a secret unless showSecrets is true, since the matches would tell its value. Errors do not quote the value.
//
// The filter ignores letter case in each string in which an index of the table does.
func NewFilter(t *schema.Table, md protoreflect.MessageDescriptor, path, value string, showSecrets bool) (*Filter, error) {
	f := &Filter{}
	for names := strings.Split(path, "."); len(names) > 0; {
		fd := findField(nil, md, names[0])
		if fd == nil {
			return nil, f.noField(t, md, names[0])
		}
		f.Field, names = strings.TrimPrefix(f.Field+"."+fd.TextName(), "."), names[1:]
		s := step{field: fd}
		md = s.element().Message()
		switch {
		case secret.Marked(fd) && !showSecrets:
			return nil, badArgument("add --show-secrets",
				"field %s is a secret, and a filter would reveal its value", f.Field)
		case isUntyped(md):
			return nil, badArgument("filter the output of --json with a program such as jq",
				"field %s is a %s, which a filter can't look into", f.Field, md.FullName())
		case fd.IsMap():
			var err error
			if names, err = f.readKey(&s, names); err != nil {
				return nil, err
			}
		}
		switch single := isSingleValue(s.element()); {
		case single && len(names) > 0:
			return nil, badArgument("write "+f.Field+"=VALUE", "field %s has no fields", f.Field)
		case !single && len(names) == 0:
			hint := "name one of its fields: " + strings.Join(f.fieldsOf(md), ", ")
			return nil, badArgument(hint, "field %s is a message", f.Field)
		}
		f.steps = append(f.steps, s)
	}
	var err error
	if f.want, err = ParseValue(f.steps[len(f.steps)-1].element(), value); err != nil {
		return nil, badArgument("", "field %s: %w", f.Field, err)
	}

	for _, ix := range t.Indexes {
		for _, field := range ix.Fields {
			if s, isKey := f.stepOf(field.Path); s != nil && field.IgnoreCase {
				s.foldsKey, s.foldsValue = s.foldsKey || isKey, s.foldsValue || !isKey
			}
		}
	}
	return f, nil
}

// ParseValue reads one value of a field that a row has as a scalar. Its error does not quote the text.
func ParseValue(fd protoreflect.FieldDescriptor, text string) (protoreflect.Value, error) {
	var r Reader
	v := r.dynamicValue(&node{kind: quoted, text: text}, fd)
	if r.mistakes.Count > 0 {
		return v, errors.New(r.mistakes.List[0].Reason)
	}
	return v, nil
}

// dynamicValue is value for a field of a dynamic message.
func (r *Reader) dynamicValue(n *node, fd protoreflect.FieldDescriptor) protoreflect.Value {
	return r.value(n, fd, func() protoreflect.Value {
		return protoreflect.ValueOfMessage(dynamicpb.NewMessage(fd.Message()))
	})
}

// Compares reports whether the filter gives a value for a field of an index.
func (f *Filter) Compares(field *schema.IndexField) bool {
	s, _ := f.stepOf(field.Path)
	return s != nil
}

// stepOf returns the step that compares the field at an index's path, or nil. isKey is true for the key of a map.
func (f *Filter) stepOf(path []protoreflect.FieldDescriptor) (s *step, isKey bool) {
	for i := range f.steps {
		if s = &f.steps[i]; len(path) == 0 || path[0] != s.field {
			return nil, false
		}
		path = path[1:]
		if s.field.IsMap() {
			if path[0] == s.field.MapKey() {
				return s, true
			}
			path = path[1:]
		}
	}
	if len(path) > 0 && !isWrapper(path[0].ContainingMessage()) { // a wrapper stands for its only field
		return nil, false
	}
	return s, false
}

// readKey takes the key of a map's entry from the start of names, and returns the other names.
func (f *fieldPath) readKey(s *step, names []string) ([]string, error) {
	if len(names) == 0 {
		return nil, badArgument("write "+f.Field+".KEY=VALUE", "field %s is a map", f.Field)
	}
	if isSingleValue(s.element()) { // no field can follow, so the key may have dots
		names = []string{strings.Join(names, ".")}
	}
	key, err := parseScalar(&node{kind: quoted, text: names[0]}, s.field.MapKey())
	if err != nil {
		return nil, badArgument("", "field %s: invalid key: %w", f.Field, err)
	}
	s.key = key.MapKey()
	f.Field += "." + names[0]
	return names[1:], nil
}

// fieldsOf returns the paths of the fields of md, which is the type of f.Field.
func (f *fieldPath) fieldsOf(md protoreflect.MessageDescriptor) (paths []string) {
	for i := range md.Fields().Len() {
		paths = append(paths, strings.TrimPrefix(f.Field+"."+md.Fields().Get(i).TextName(), "."))
	}
	return paths
}

// noField returns the error for a name that md lacks. md is the type of f.Field.
func (f *fieldPath) noField(t *schema.Table, md protoreflect.MessageDescriptor, name string) error {
	names, parent := new(fieldPath).fieldsOf(md), strings.TrimPrefix(f.Field+".", ".")
	for _, v := range t.Vars {
		if parent == "" && v.KeyOnly() {
			names = append(names, v.Name)
		}
	}
	hint := "the fields are " + parent + strings.Join(names, ", "+parent)
	if near := typo.Nearest(name, names); near != "" {
		hint = "did you mean " + parent + near + "?"
	}
	return badArgument(hint, "table %s has no field %q", t.Message.Name(), parent+name)
}

// Matches reports whether the field has the value in m. Of a list, any element may have it. An unset scalar has its default.
func (f *Filter) Matches(m proto.Message) bool {
	return f.matches(protoreflect.ValueOfMessage(m.ProtoReflect()), f.steps)
}

func (f *Filter) matches(v protoreflect.Value, steps []step) bool {
	if len(steps) == 0 {
		if f.steps[len(f.steps)-1].foldsValue {
			return casefold.Equal(textOf(v), textOf(f.want))
		}
		return v.Equal(f.want)
	}
	m, s, rest := v.Message(), steps[0], steps[1:]
	v = m.Get(s.field)
	switch {
	case s.foldsKey:
		found := false
		v.Map().Range(func(key protoreflect.MapKey, value protoreflect.Value) bool {
			found = casefold.Equal(key.String(), s.key.String()) && f.matches(value, rest)
			return !found
		})
		return found
	case s.field.IsMap():
		return v.Map().Has(s.key) && f.matches(v.Map().Get(s.key), rest)
	case s.field.IsList():
		for i := range v.List().Len() {
			if f.matches(v.List().Get(i), rest) {
				return true
			}
		}
		return false
	case s.field.Message() != nil && len(rest) == 0 && !m.Has(s.field): // such as a wrapper, which exists to tell unset from zero
		return false
	}
	return f.matches(v, rest)
}

// textOf returns the text of a string or of its wrapper.
func textOf(v protoreflect.Value) string {
	if wrapper, ok := v.Interface().(protoreflect.Message); ok {
		v = wrapper.Get(wrapper.Descriptor().Fields().Get(0))
	}
	return v.String()
}

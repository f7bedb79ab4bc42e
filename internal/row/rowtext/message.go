package rowtext

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/typedfold/fold/internal/row/secret"
	"github.com/typedfold/fold/internal/sys/spell"
	"github.com/typedfold/fold/internal/sys/typo"
)

// field returns the field with a proto name or a JSON name, or the extension [name]. It returns nil if there is none.
func (r *Reader) field(md protoreflect.MessageDescriptor, name string) protoreflect.FieldDescriptor {
	return findField(r.Types, md, name)
}

func findField(types Resolver, md protoreflect.MessageDescriptor, name string) protoreflect.FieldDescriptor {
	if fd := md.Fields().ByTextName(name); fd != nil {
		return fd
	}
	if types != nil && strings.HasPrefix(name, "[") {
		x, err := types.FindExtensionByName(protoreflect.FullName(strings.Trim(name, "[]")))
		if err == nil && x.TypeDescriptor().ContainingMessage().FullName() == md.FullName() {
			return x.TypeDescriptor()
		}
	}
	return md.Fields().ByJSONName(name)
}

// refuseRepeats records a mistake for each name that a mapping has twice.
func (r *Reader) refuseRepeats(n *node) {
	lines := map[string]int32{}
	for i := range n.kids {
		member := &n.kids[i]
		if line, ok := lines[member.name]; ok {
			r.failAt(member.line, r.shownName(member), "given twice, also on line %d", line)
		}
		lines[member.name] = member.line
	}
}

func (r *Reader) fields(members []node, m protoreflect.Message) {
	md := m.Descriptor()
	names := map[protoreflect.FieldNumber]string{}
	for i := range members {
		n := &members[i]
		fd := r.field(md, n.name)
		if fd == nil {
			r.failAt(n.line, r.shownName(n), "%s has no such field; %v", md.Name(), choices[protoreflect.FieldDescriptor]{n.name, md.Fields()})
			continue
		}
		r.enter(n.name)
		if r.hasSecrets && secret.Marked(fd) {
			r.hideBelow()
		}
		switch earlier, oneof := names[fd.Number()], fd.ContainingOneof(); {
		case earlier == n.name: // refuseRepeats reports it
		case earlier != "":
			r.fail(n.line, "given twice, also as %s", earlier)
		case n.kind == null && (fd.IsList() || !holdsNull(fd)):
		case oneof != nil && m.WhichOneof(oneof) != nil:
			r.fail(n.line, "%s is set too, and the oneof %s allows only one", m.WhichOneof(oneof).Name(), oneof.Name())
		case fd.IsList():
			r.list(n, fd, m.Mutable(fd).List())
		case fd.IsMap():
			r.entries(n, fd, m.Mutable(fd).Map())
		default:
			if v := r.value(n, fd, func() protoreflect.Value { return m.NewField(fd) }); v.IsValid() {
				m.Set(fd, v)
			}
		}
		names[fd.Number()] = n.name
		r.leave()
	}
}

// choices prints the field or enum value that was probably meant, or else all of them.
type choices[D protoreflect.Descriptor] struct {
	given string
	all   interface {
		Len() int
		Get(int) D
	}
}

func (l choices[D]) String() string {
	names := make([]string, l.all.Len())
	for i := range names {
		names[i] = string(l.all.Get(i).Name())
	}
	if near := typo.Nearest(l.given, names); near != "" {
		return "did you mean " + near + "?"
	}
	return "it has " + strings.Join(names, ", ")
}

// holdsNull reports whether null is a value of a field, and not its absence.
func holdsNull(fd protoreflect.FieldDescriptor) bool {
	return fd.Message() != nil && fd.Message().FullName() == "google.protobuf.Value" ||
		fd.Enum() != nil && fd.Enum().FullName() == "google.protobuf.NullValue"
}

func (r *Reader) list(n *node, fd protoreflect.FieldDescriptor, into protoreflect.List) {
	if n.kind != list {
		r.fail(n.line, "expected a list")
		return
	}
	for i := range n.kids {
		r.enter("[" + strconv.Itoa(i) + "]")
		if v := r.value(&n.kids[i], fd, into.NewElement); v.IsValid() {
			into.Append(v)
		}
		r.leave()
	}
}

func (r *Reader) entries(n *node, fd protoreflect.FieldDescriptor, into protoreflect.Map) {
	if n.kind != mapping {
		r.fail(n.line, "expected names with values")
		return
	}
	for i := range n.kids {
		entry := &n.kids[i]
		r.enter(entry.name)
		key, err := parseScalar(&node{kind: quoted, text: entry.name}, fd.MapKey())
		v := r.value(entry, fd.MapValue(), into.NewValue)
		switch {
		case err != nil:
			r.fail(entry.line, "invalid key: %v", err)
		case into.Has(key.MapKey()):
			r.fail(entry.line, "given twice")
		case v.IsValid():
			into.Set(key.MapKey(), v)
		}
		r.leave()
	}
}

// value returns one value of a field. After a mistake it may be invalid.
func (r *Reader) value(n *node, fd protoreflect.FieldDescriptor, newMessage func() protoreflect.Value) protoreflect.Value {
	if fd.Message() != nil {
		v := newMessage()
		r.message(n, v.Message())
		return v
	}
	v, err := parseScalar(n, fd)
	if err != nil {
		r.fail(n.line, "%v", err)
		return protoreflect.Value{}
	}
	return v
}

func (r *Reader) message(n *node, m protoreflect.Message) {
	name, builtIn := strings.CutPrefix(string(m.Descriptor().FullName()), "google.protobuf.")
	if !builtIn {
		name = ""
	}
	switch name {
	case "BoolValue", "BytesValue", "StringValue", "DoubleValue", "FloatValue", "Int32Value", "Int64Value", "UInt32Value", "UInt64Value":
		fd := m.Descriptor().Fields().Get(0)
		if v := r.value(n, fd, nil); v.IsValid() {
			m.Set(fd, v)
		}
	case "Timestamp":
		standard := *n
		standard.text = spell.RFC3339(n.text)
		r.viaJSON(&standard, m, "a time such as 2030-01-31T12:00:00Z, with a time zone")
	case "Duration":
		r.viaJSON(inSeconds(n), m, "a duration such as 1.5s or 2h30m")
	case "FieldMask":
		r.viaJSON(n, m, "paths in lowerCamelCase, with commas between them")
	case "Any":
		if r.hasSecrets {
			r.hideBelow()
		}
		r.anyMessage(n, m)
	case "Struct", "Value", "ListValue":
		r.viaJSON(n, m, "the JSON form of google.protobuf."+name)
	default:
		if n.kind != mapping {
			r.fail(n.line, "expected names with values")
			return
		}
		r.refuseRepeats(n)
		r.fields(n.kids, m)
	}
}

// anyMessage reads a google.protobuf.Any. The types of its message's fields decide what their values mean, as anywhere else.
func (r *Reader) anyMessage(n *node, m protoreflect.Message) {
	const typeMember = "@type"
	if n.kind == mapping && len(n.kids) == 0 {
		return
	}
	var mt protoreflect.MessageType
	url := n.member(typeMember)
	if url != nil {
		mt, _ = cmp.Or[Resolver](r.Types, protoregistry.GlobalTypes).FindMessageByURL(url.text) // its error quotes the text
	}
	if mt == nil && url != nil {
		name := protoreflect.Name(url.text[strings.LastIndexAny(url.text, "./")+1:])
		if err := r.leftOut[name]; err != nil {
			r.fail(n.line, `the file with the message of "@type" does not compile: %v`, err)
			return
		}
	}
	if mt == nil {
		r.fail(n.line, `expected "@type" with a message of the schema, and that message's fields`)
		return
	}
	r.refuseRepeats(n)
	inner, members := mt.New(), slices.DeleteFunc(slices.Clone(n.kids), func(member node) bool { return member.name == typeMember })
	switch builtIn := inner.Descriptor().FullName().Parent() == "google.protobuf"; {
	case builtIn && len(members) == 1 && members[0].name == "value": // JSON's form of a type such as Duration
		r.message(&members[0], inner)
	default:
		r.fields(members, inner)
	}
	value, err := proto.MarshalOptions{AllowPartial: true, Deterministic: true}.Marshal(inner.Interface())
	if err != nil {
		r.fail(n.line, "%s can't be encoded", inner.Descriptor().Name())
		return
	}
	fields := m.Descriptor().Fields()
	m.Set(fields.ByName("type_url"), protoreflect.ValueOfString(url.text))
	m.Set(fields.ByName("value"), protoreflect.ValueOfBytes(value))
}

// viaJSON reads a well-known type. It does not pass on the library's error, which quotes the value.
func (r *Reader) viaJSON(n *node, m protoreflect.Message, expected string) {
	before := r.mistakes.Count
	r.checkUntyped(n)
	err := protojson.UnmarshalOptions{Resolver: r.Types}.Unmarshal(appendJSON(nil, n), m.Interface())
	if err != nil && r.mistakes.Count == before {
		r.fail(n.line, "expected %s", expected)
	}
}

// checkUntyped refuses repeated names, and whole numbers that a double would round.
func (r *Reader) checkUntyped(n *node) {
	if n.kind == mapping {
		r.refuseRepeats(n)
	}
	if n.kind != quoted && isDigits(strings.TrimPrefix(n.text, "-")) && isLiteral(n.text) {
		if f, err := strconv.ParseFloat(n.text, 64); err != nil || strconv.FormatFloat(f, 'f', -1, 64) != n.text {
			r.fail(n.line, "the number would lose digits; quote it")
		}
	}
	for i := range n.kids {
		r.checkUntyped(&n.kids[i])
	}
}

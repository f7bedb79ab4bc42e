package schema

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/keyenc"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// The lines of a field record.
const (
	lineField       = "field " // field t.v1.Route 4: node_id "nodeId" singular string
	lineValue       = "value " // value t.v1.Mode MODE_ON: 1
	lineExplicitESC = "explicit ESC"

	// typeUnknownNames marks a table whose indexes or checks have seen unknown enum names in JSON as numbers, and not as
	// unset. It is recorded like an enum, so that older versions pass over it.
	typeUnknownNames = "(unknown-enum-names)"
)

// FieldRecord returns a line for each field and enum value that the table's values can contain. Append it to Record to
// have Classify compare those too. A store keeps the two apart, because older versions refuse a Record with lines that
// they don't know, and could then neither open the store nor restore from its artifacts.
func (t *Table) FieldRecord() string {
	var lines, explicit []string
	var hasEnum bool
	seen := map[protoreflect.FullName]bool{}
	var walk func(protoreflect.MessageDescriptor)
	walk = func(md protoreflect.MessageDescriptor) {
		if md == nil || seen[md.FullName()] {
			return
		}
		seen[md.FullName()] = true
		for i := range md.Fields().Len() {
			fd := md.Fields().Get(i)
			lines = append(lines, fmt.Sprintf("%s%s %d: %v\n", lineField, md.FullName(), fd.Number(), fieldOf(fd)))
			walk(fd.Message())
			if e := fd.Enum(); e != nil && !seen[e.FullName()] {
				seen[e.FullName()], hasEnum = true, hasEnum || e.FullName() != "google.protobuf.NullValue"
				for j := range e.Values().Len() {
					v := e.Values().Get(j)
					lines = append(lines, fmt.Sprintf("%s%s %s: %d\n", lineValue, e.FullName(), v.Name(), v.Number()))
				}
			}
		}
	}
	walk(t.descriptor)
	for _, v := range t.Vars {
		if v.ExplicitEnc && v.Enc == keyenc.EncESC {
			explicit = append(explicit, v.Name)
		}
	}
	if explicit != nil {
		lines = append(lines, lineExplicitESC+": "+strings.Join(explicit, " ")+"\n")
	}
	if hasEnum && t.dependsOnEnumNames() {
		lines = append(lines, lineValue+typeUnknownNames+" NUMBERED: 1\n")
	}
	slices.Sort(lines)
	return strings.Join(lines, "")
}

// dependsOnEnumNames reports whether the way that other programs' enum names are read may decide what a store holds.
func (t *Table) dependsOnEnumNames() bool {
	isJSON := func(c foldv1.Codec) bool { return c != foldv1.Codec_CODEC_PROTO && c != foldv1.Codec_CODEC_RAW }
	isEnum := func(v Var) bool { return v.Kind == keyenc.KindEnum }
	isEnumField := func(f IndexField) bool { return f.Kind == keyenc.KindEnum }
	return t.From == "" && (isJSON(t.Codec) || slices.ContainsFunc(t.AlsoRead, isJSON)) &&
		(t.Validate || t.Bind != foldv1.Bind_BIND_FILL && slices.ContainsFunc(t.Vars, isEnum) ||
			slices.ContainsFunc(t.Indexes, func(x Index) bool {
				return slices.ContainsFunc(x.Fields, isEnumField) || x.OrderBy != nil && isEnumField(*x.OrderBy)
			}))
}

// member is a field or an enum value in a field record. An enum value has only a name and a number.
type member struct {
	name, json, number string
	label, kind        string
	typ                string // the full name of a message or enum
}

func fieldOf(fd protoreflect.FieldDescriptor) member {
	f := member{name: string(fd.Name()), json: fd.JSONName(), label: "singular", kind: fd.Kind().String()}
	switch {
	case fd.IsMap():
		f.label = "map"
	case fd.Cardinality() != protoreflect.Optional:
		f.label = fd.Cardinality().String()
	}
	switch {
	case fd.Message() != nil:
		f.typ = string(fd.Message().FullName())
	case fd.Enum() != nil:
		f.typ = string(fd.Enum().FullName())
	}
	return f
}

func (m member) String() string {
	return strings.TrimSpace(fmt.Sprintf("%s %q %s %s %s", m.name, m.json, m.label, m.kind, m.typ))
}

// members are those of one message or enum. Its methods return nil if there is no such member.
type members []*member

func (ms members) find(match func(*member) bool) *member {
	if i := slices.IndexFunc(ms, match); i >= 0 {
		return ms[i]
	}
	return nil
}

func (ms members) byName(name string) *member {
	return ms.find(func(m *member) bool { return m.name == name })
}

func (ms members) byNumber(number string) *member {
	return ms.find(func(m *member) bool { return m.number == number })
}

// byJSON looks a name up as protojson does: as a JSON name first, then as a field name.
func (ms members) byJSON(name string) *member {
	if m := ms.find(func(m *member) bool { return m.json == name }); m != nil {
		return m
	}
	return ms.byName(name)
}

// parseMember adds a line of a field record to r. It returns false for any other line.
func (r *recordLines) parseMember(line string) bool {
	var owner string
	var m member
	switch {
	case strings.HasPrefix(line, lineField):
		if n, _ := fmt.Sscanf(line, lineField+"%s %s %s %q %s %s %s", &owner, &m.number, &m.name, &m.json, &m.label, &m.kind, &m.typ); n < 6 {
			return false
		}
	case strings.HasPrefix(line, lineValue):
		if _, err := fmt.Sscanf(line, lineValue+"%s %s %s", &owner, &m.name, &m.number); err != nil {
			return false
		}
	default:
		return false
	}
	m.name, m.number = strings.TrimSuffix(m.name, ":"), strings.TrimSuffix(m.number, ":")
	r.types[owner] = append(r.types[owner], &m)
	return true
}

// path returns the fields along a dotted path from the table's message, or nil if the record lacks one of them.
func (r recordLines) path(dotted string) (fields members) {
	typ := r.values[lineMessage]
	for name := range strings.SplitSeq(dotted, ".") {
		f := r.types[typ].byName(name)
		if f == nil {
			return nil
		}
		fields, typ = append(fields, f), f.typ
	}
	return fields
}

func (r recordLines) reads(codec string) bool {
	if codec == "PROTOJSON" && r.reads("JSON") { // which reads all ProtoJSON
		return true
	}
	return r.values["codec"] == codec || slices.Contains(strings.Fields(r.values["also_read"]), codec)
}

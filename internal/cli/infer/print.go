package infer

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// message is a message, or an enum whose fields have no type.
type message struct {
	name                  string
	enum                  bool
	fields                []*field
	nested                []*message
	imports               []string
	depth                 int
	fieldNames, typeNames names
	ids                   map[string]bool // of the whole bucket; see idsOf
	mayBeMap              bool
}

type field struct {
	label, typ, name string
	json             string // "" for the default
	number           int    // 0 for the field's position
	oneof, comment   string
	// inJSON is true for a member of a JSON object.
	inJSON bool
}

func newMessage(name string) *message {
	return &message{name: name, fieldNames: names{}, typeNames: names{}}
}

// declare adds a nested message.
func (m *message) declare(name string) *message {
	inner := newMessage(m.typeNames.claim(name))
	inner.depth, inner.ids, m.nested = m.depth+1, m.ids, append(m.nested, inner)
	return inner
}

func (m *message) byJSON(name string) *field {
	if i := slices.IndexFunc(m.fields, func(f *field) bool { return f.json == name }); i >= 0 && name != "" {
		return m.fields[i]
	}
	return nil
}

// printer writes a .proto file. Text from the bucket appears only as sanitized names and in quoted strings.
type printer struct {
	strings.Builder
	indent  int
	imports map[string]bool
}

func (p *printer) line(format string, args ...any) {
	if strings.HasPrefix(format, "}") {
		p.indent--
	}
	p.WriteString(strings.TrimRight(strings.Repeat("  ", p.indent)+fmt.Sprintf(format, args...), " ") + "\n")
	if strings.HasSuffix(format, "{") {
		p.indent++
	}
}

func printFile(tables []*table, o Options) string {
	body := printer{imports: map[string]bool{"fold/v1/options.proto": true}}
	for _, t := range tables {
		body.table(t, o)
	}
	var p printer
	p.line("// Inferred by fold schema infer. Review the names and types, then maintain this file yourself.")
	p.line("syntax = \"proto3\";\n\npackage %s;\n", o.Package)
	for _, path := range slices.Sorted(maps.Keys(body.imports)) {
		p.line("import %q;", path)
	}
	p.line("\noption go_package = %q;", o.GoPackage)
	p.line("option (fold.v1.file) = {\n  bucket: %q\n  keys: KEYS_NATURAL\n};", o.Bucket)
	return p.String() + body.String()
}

func (p *printer) table(t *table, o Options) {
	p.line("\nmessage %s {", t.message.name)
	p.line("option (fold.v1.table) = {")
	p.line("key: %q", t.pattern)
	for _, part := range t.parts {
		p.line("part: %s", part)
	}
	p.line("value: CODEC_%s", t.codec)
	if t.fills {
		p.line("bind: BIND_FILL")
	}
	if o.Expires {
		p.line("on_age_out: ON_AGE_OUT_DROP")
	}
	p.line("};\n")
	p.members(t.message)
}

// members writes the rest of a message, including its closing brace.
func (p *printer) members(m *message) {
	for _, path := range m.imports {
		p.imports[path] = true
	}
	for i, f := range m.fields {
		if f.oneof != "" && (i == 0 || m.fields[i-1].oneof != f.oneof) {
			p.line("oneof %s {", f.oneof)
		}
		if m.enum {
			p.field(f, f.number)
		} else {
			p.field(f, cmp.Or(f.number, i+1))
		}
		if f.oneof != "" && (i == len(m.fields)-1 || m.fields[i+1].oneof != f.oneof) {
			p.line("}")
		}
	}
	for _, inner := range m.nested {
		p.line("")
		if inner.enum {
			p.line("enum %s {", inner.name)
		} else {
			p.line("message %s {", inner.name)
		}
		p.members(inner)
	}
	p.line("}")
}

func (p *printer) field(f *field, number int) {
	for typ, file := range map[string]string{typeValue: "struct", typeStruct: "struct", typeList: "struct", typeTimestamp: "timestamp"} {
		if strings.Contains(f.typ, typ) {
			p.imports["google/protobuf/"+file+".proto"] = true
		}
	}
	text := strings.TrimSpace(fmt.Sprintf("%s %s %s = %d", f.label, f.typ, f.name, number))
	isRenamed := f.inJSON && f.json != f.name // the generator warns unless that is declared
	if f.json != "" && (isRenamed || f.json != camel(f.name)) {
		text += fmt.Sprintf(" [json_name = %q]", f.json)
	}
	text += ";"
	if f.comment != "" {
		text += " // " + f.comment
	}
	p.line("%s", text)
}

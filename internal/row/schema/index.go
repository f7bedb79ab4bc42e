package schema

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/keyenc"
)

// Index is one secondary index of a table.
type Index struct {
	// Name is the option's name, such as "by_node".
	Name string
	// GoName is the suffix of the generated methods: "ByNode" in ListByNode.
	GoName string
	Unique bool
	// Fields make up the index tuple, in this order. There is at least one unless OrderBy is set. Those that hold
	// patterns come last. A map in the option is two fields here: its key and its value.
	Fields []IndexField
	// OrderBy is the field by which the rows of one tuple are sorted, or nil. Its Enc preserves order.
	OrderBy *IndexField
	// OneLabel limits the wildcards of hosts to one label. It changes lookups, and no entries.
	OneLabel bool
	// StopAtHost limits a match to the most specific host. It changes lookups, and no entries.
	StopAtHost bool
}

// Longest reports whether the index finds the longest match, because a field holds patterns.
func (ix *Index) Longest() bool {
	return len(ix.Fields) > 0 && ix.Fields[len(ix.Fields)-1].Match != MatchExact
}

// IgnoresCase reports whether the index ignores letter case in some field.
func (ix *Index) IgnoresCase() bool {
	return slices.ContainsFunc(ix.Fields, func(f IndexField) bool { return f.IgnoreCase })
}

// Match is how an index compares a field with what is looked up.
type Match string

// The kinds of match. These texts are stored.
const (
	MatchExact Match = ""
	MatchHost  Match = "HOST"
	MatchPath  Match = "PATH"
	MatchCIDR  Match = "CIDR"
)

// IndexField is one field of an index tuple.
type IndexField struct {
	// Name is the field's name in the option, a dotted path for a nested field.
	Name string
	// Path leads from the table's message to the field; its last element is the field. At most one element is repeated
	// or a map. A map is followed by the field key or value of its entry.
	Path []protoreflect.FieldDescriptor
	// Kind is the field's type, or that of its elements. It is never KindUUID: an index holds any value of a field.
	Kind keyenc.Kind
	// Enc is an encoding of the kind that can write every value of the field.
	Enc keyenc.Encoding
	// Repeated is true if Path has a repeated field or a map. That is the same one for all of an index's fields and its
	// OrderBy. They are read from one element at a time, and a row has an entry for each distinct tuple.
	Repeated bool
	// Presence is true if the field or a parent message can be unset. Such a row has no entry.
	Presence bool
	// Match is the kind of pattern that a string field holds. Entries then have a form of their own, and Enc is not used.
	Match Match
	// IgnoreCase is true if entries hold the case-folded form of a string. It is false for patterns and for OrderBy.
	IgnoreCase bool
}

// GoName returns the field's Go name for parameters: NodeID for node_id, SpecHost for spec.host.
func (f *IndexField) GoName() string { return fieldGoName(f.Name) }

// Field returns the last element of Path.
func (f *IndexField) Field() protoreflect.FieldDescriptor { return f.Path[len(f.Path)-1] }

// Definition returns the index tuple as one canonical line. For each field it has the name, the
// field numbers along the path ("?" marks those that can be unset), the type and the encoding, as
// in "spec.host(2?.1) string ESC". OrderBy follows them, after "order by". It omits Name, Unique and OneLabel. Indexes of one
// message with equal definitions have the same entries.
//
// Where a path goes through a list, "[]" marks a repeated message and "{}" a map. A field with IgnoreCase ends in
// "ignoring case".
func (ix *Index) Definition() string {
	var parts []string
	for i := range ix.Fields {
		parts = append(parts, ix.Fields[i].definition())
	}
	if ix.OrderBy != nil {
		parts = append(parts, "order by "+ix.OrderBy.definition())
	}
	return strings.Join(parts, ", ")
}

// ignoringCase ends the definition of a field with IgnoreCase. This text is stored.
const ignoringCase = " ignoring case"

func (f *IndexField) definition() string {
	var b strings.Builder
	b.WriteString(f.Name + "(")
	list := slices.IndexFunc(f.Path, isList)
	for j, fd := range f.Path {
		if j > 0 {
			b.WriteByte('.')
		}
		fmt.Fprint(&b, fd.Number())
		switch {
		case j < list: // an unset message has no elements, as a set one without any
		case fd.IsMap():
			b.WriteString("{}")
		case fd.IsList() && j < len(f.Path)-1:
			b.WriteString("[]")
		case canBeUnset(fd):
			b.WriteByte('?')
		}
	}
	b.WriteString(") ")
	if f.Repeated {
		b.WriteString("repeated ")
	}
	b.WriteString(typeName(f.Field()) + " " + cmp.Or(string(f.Match), f.Enc.String()))
	if f.IgnoreCase {
		b.WriteString(ignoringCase)
	}
	return b.String()
}

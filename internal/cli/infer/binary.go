package infer

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/typedfold/fold/internal/row/rowcodec"
)

// trials is the number of values that each candidate message is tried on.
const trials = 200

// describeBinary gives the table the fields of the candidate that reads its values best. It returns false if none reads
// most of them.
func (t *table) describeBinary(candidates []protoreflect.MessageDescriptor) bool {
	_, rows := partition(t.rows, func(r *row) bool { return len(r.Value) == 0 })
	if candidates == nil || !most(rows, is(kindBinary)) {
		return false
	}
	var best protoreflect.MessageDescriptor
	var bestScore []int
	rivals := map[int]int{} // by the number of values read
	for _, md := range candidates {
		if score := t.score(md, rows); score != nil {
			rivals[score[0]]++
			if slices.Compare(score, bestScore) > 0 {
				best, bestScore = md, score
			}
		}
	}
	switch {
	case best == nil:
		t.note("no message of the descriptor reads the values, so they are bytes")
		return false
	case rivals[bestScore[0]] > 1:
		t.note("the fields are those of %s, one of %d messages that read the values; choose with --message", best.FullName(), rivals[bestScore[0]])
	default:
		t.note("the fields are those of %s", best.FullName())
	}
	for _, r := range rows {
		r.fields = scalarsOf(best, r.Value)
	}
	t.codec = "PROTO"
	t.message.typeNames.claim(t.message.name) // a nested type of that name would hide it
	c := copier{top: t.message, copies: map[protoreflect.FullName]string{best.FullName(): t.message.name}}
	c.fields(t.message, best)
	return true
}

// score ranks a message by the values that it reads, then by its name, then by how few of its fields are never set.
func (t *table) score(md protoreflect.MessageDescriptor, rows []*row) []int {
	read, tried, named, used := 0, 0, 0, map[string]bool{}
	for i := 0; i < len(rows); i += len(rows)/trials + 1 {
		tried++
		if fields := scalarsOf(md, rows[i].Value); fields != nil {
			read++
			for _, f := range fields {
				used[f.name] = true
			}
		}
	}
	if 2*read <= tried {
		return nil
	}
	if a, b := squash(t.message.name), squash(string(md.Name())); a == b {
		named = 2
	} else if strings.Contains(a, b) || strings.Contains(b, a) {
		named = 1
	}
	return []int{read, named, len(used) - md.Fields().Len()}
}

// scalarsOf returns the set fields of a value, with the text of those that a key could repeat. It returns nil if md does
// not read all of the value.
func scalarsOf(md protoreflect.MessageDescriptor, value []byte) (fields object) {
	m := dynamicpb.NewMessage(md)
	if proto.Unmarshal(value, m) != nil || hasUnknown(m) {
		return nil
	}
	for i := range md.Fields().Len() {
		switch fd := md.Fields().Get(i); {
		case !m.Has(fd):
		case fd.IsList() || fd.Message() != nil:
			fields = append(fields, member{name: fd.JSONName()})
		default:
			fields = append(fields, member{fd.JSONName(), m.Get(fd).String()})
		}
	}
	return fields
}

func hasUnknown(m proto.Message) bool {
	_, found := rowcodec.UnknownField(m)
	return found
}

// copier declares a message's fields and the types that they use inside a table, so that the file needs none of the
// user's. The copy has the same wire format.
type copier struct {
	top    *message
	copies map[protoreflect.FullName]string
}

func (c *copier) fields(m *message, md protoreflect.MessageDescriptor) {
	for i := range md.Fields().Len() {
		m.typeNames[squash(string(md.Fields().Get(i).Name()))+"entry"] = true
	}
	for i := range md.Fields().Len() {
		fd := md.Fields().Get(i)
		if fd.Kind() == protoreflect.GroupKind {
			continue // proto3 has none; the check reports values that use one
		}
		f := &field{name: m.fieldNames.claim(identifier(string(fd.Name()), "field")), json: fd.JSONName(), number: int(fd.Number()), typ: c.typeOf(fd)}
		switch o := fd.ContainingOneof(); {
		case o != nil && !o.IsSynthetic():
			f.oneof = string(o.Name())
			m.fieldNames[squash(f.oneof)] = true
		case fd.IsList():
			f.label = "repeated"
		case fd.HasPresence() && fd.Message() == nil:
			f.label = "optional"
		}
		if fd.HasDefault() {
			f.comment = fmt.Sprintf("unset means %q in %s", fd.Default(), md.FullName())
		}
		m.fields = append(m.fields, f)
	}
}

func (c *copier) typeOf(fd protoreflect.FieldDescriptor) string {
	var d protoreflect.Descriptor
	switch {
	case fd.IsMap():
		return fmt.Sprintf("map<%s, %s>", fd.MapKey().Kind(), c.typeOf(fd.MapValue()))
	case fd.Message() != nil:
		d = fd.Message()
	case fd.Enum() != nil:
		d = fd.Enum()
	default:
		return fd.Kind().String()
	}
	if d.ParentFile().Package() == "google.protobuf" {
		c.top.imports = append(c.top.imports, d.ParentFile().Path())
		return string(d.FullName())
	}
	if c.copies[d.FullName()] == "" {
		m := c.top.declare(pascal(identifier(string(d.Name()), "type")))
		c.copies[d.FullName()] = m.name
		if fd.Enum() != nil {
			c.values(m, fd.Enum().Values())
		} else {
			c.fields(m, fd.Message())
		}
	}
	return c.copies[d.FullName()]
}

// values copies an enum without its aliases. In proto3 it must begin with zero.
func (c *copier) values(m *message, values protoreflect.EnumValueDescriptors) {
	zero := strings.ToUpper(snake(m.name)) + "_ZERO"
	if v := values.ByNumber(0); v != nil {
		zero = string(v.Name())
	}
	m.enum, m.fields = true, []*field{{name: c.top.typeNames.claim(zero)}}
	for i := range values.Len() {
		if v := values.Get(i); v.Number() != 0 && values.ByNumber(v.Number()).Index() == i {
			m.fields = append(m.fields, &field{name: c.top.typeNames.claim(string(v.Name())), number: int(v.Number())})
		}
	}
}

package rowtext

import (
	"bytes"
	"cmp"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/sys/spell"
)

// Field is a member of a row. Text is one line without control characters.
type Field struct{ Name, Text string }

// Fields returns the key variables of a row, and then its other members.
func Fields(r Row, types Resolver) ([]Field, error) {
	members, err := rowMembers(r, types)
	fields := make([]Field, len(members))
	for i := range members {
		fields[i] = Field{members[i].name, oneLine(&members[i])}
	}
	return fields, err
}

func oneLine(n *node) string {
	switch {
	case n == nil:
		return ""
	case n.kind == quoted && n.text != "":
		return spell.Quote(n.text)
	}
	return string(appendJSON(nil, n))
}

// Change is a field that differs. Old and New are as Field.Text, and empty if the field is not set.
type Change struct {
	Field string `json:"field"`
	Old   string `json:"old,omitempty"`
	New   string `json:"new,omitempty"`
	// Secret is true if the values behind the placeholders differ.
	Secret bool `json:"secret,omitempty"`
	// Elements is not nil if people should read it instead of Old and New.
	Elements *Elements `json:"-"`
}

// Text returns the change for people to read. Any line after the first begins with indent.
func (c Change) Text(indent string) string {
	lines := []string{cmp.Or(c.Old, "(unset)") + " -> " + cmp.Or(c.New, "(unset)")}
	if c.Elements != nil {
		lines = append([]string{c.Elements.Summary}, c.Elements.Lines...)
	}
	if c.Secret {
		lines[0] += " (a secret changes)"
	}
	return c.Field + ": " + strings.Join(lines, "\n"+indent)
}

// Diff returns the fields that differ, with dotted paths into messages and maps. A message that is nil counts as empty.
// One without a text form has only the member $raw, whose bytes are not shown.
func Diff(before, after proto.Message, types Resolver) []Change {
	return place{types: types}.diff(before, after)
}

// HiddenDiff returns the differences between two rows of t, with the placeholder for each secret. after is not nil.
func HiddenDiff(t *schema.Table, before, after proto.Message, types Resolver) []Change {
	return rowPlace(t, after.ProtoReflect().Descriptor(), types).diff(before, after)
}

func (p place) diff(before, after proto.Message) []Change {
	return diffMembers(nil, "", p.sideOf(before), p.sideOf(after))
}

func (p place) sideOf(m proto.Message) side {
	members, err := messageMembers(m, p.types)
	if err != nil {
		members = []node{textNode(memberRaw, "(a value that can't be decoded)")}
	}
	return side{p, &node{kind: mapping, kids: members}}
}

// side is the old or the new value of a field. Each has its own place, since the type in an Any can change.
type side struct {
	place
	n *node // nil if the field is not set
}

func (s side) kid(i int) side { return side{s.below(s.n, &s.n.kids[i]), &s.n.kids[i]} }

func (s side) showsMembers() bool { return s.n != nil && s.n.kind == mapping && !s.secret() }

func diffMembers(changes []Change, prefix string, before, after side) []Change {
	left := make(map[string]side, len(before.n.kids))
	for i, kid := range before.n.kids {
		left[kid.name] = before.kid(i)
	}
	for i, kid := range after.n.kids {
		changes = diffField(changes, prefix+spell.Quote(kid.name), left[kid.name], after.kid(i))
		delete(left, kid.name)
	}
	for _, kid := range before.n.kids {
		if a, ok := left[kid.name]; ok {
			changes = diffField(changes, prefix+spell.Quote(kid.name), a, side{})
		}
	}
	return changes
}

func diffField(changes []Change, path string, before, after side) []Change {
	if before.showsMembers() && after.showsMembers() {
		return diffMembers(changes, path+".", before, after)
	}
	a, b := before.hide(before.n), after.hide(after.n)
	c := Change{Field: path, Old: oneLine(a), New: oneLine(b)}
	if a != nil && b != nil && a.kind != b.kind { // 1 differs from "1"
		c.Old, c.New = string(appendJSON(nil, a)), string(appendJSON(nil, b))
	}
	c.Secret = !bytes.Equal(before.appendSecrets(nil, before.n), after.appendSecrets(nil, after.n))
	if c.Old == c.New && !c.Secret {
		return changes
	}

	c.Elements = diffElements(c, before, after)
	return append(changes, c)
}

package rowtext

import (
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/cli"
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
		return cli.Quote(n.text)
	}
	return string(appendJSON(nil, n))
}

// Change is a field that differs. Old and New are as Field.Text, and empty if the field is not set.
type Change struct {
	Field string `json:"field"`
	Old   string `json:"old,omitempty"`
	New   string `json:"new,omitempty"`
}

// Diff returns the fields that differ, with dotted paths into messages and maps. A message that is nil or has no text form
// counts as empty.
func Diff(before, after proto.Message, types Resolver) []Change {
	a, _ := messageMembers(before, types)
	b, _ := messageMembers(after, types)
	return diffMembers(nil, "", a, b)
}

func diffMembers(changes []Change, prefix string, before, after []node) []Change {
	left := make(map[string]*node, len(before))
	for i := range before {
		left[before[i].name] = &before[i]
	}
	for i := range after {
		a, b := left[after[i].name], &after[i]
		delete(left, b.name)
		c := Change{Field: prefix + cli.Quote(b.name)}
		switch {
		case a != nil && a.kind != b.kind: // 1 differs from "1"
			c.Old, c.New = string(appendJSON(nil, a)), string(appendJSON(nil, b))
		case a != nil && a.kind == mapping:
			changes = diffMembers(changes, c.Field+".", a.kids, b.kids)
		default:
			c.Old, c.New = oneLine(a), oneLine(b)
		}
		if c.Old != c.New {
			changes = append(changes, c)
		}
	}
	for i := range before {
		if a := left[before[i].name]; a != nil {
			changes = append(changes, Change{Field: prefix + cli.Quote(a.name), Old: oneLine(a)})
		}
	}
	return changes
}

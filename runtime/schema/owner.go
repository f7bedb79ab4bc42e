package schema

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// tableOwner is the number of fold.v1.Table's field owner.
const tableOwner = 21

// owner compiles the option owner.
func (c *compiler) owner() {
	name := c.option.GetOwner()
	if name == "" {
		return
	}
	at, fields := []int32{tableOwner}, c.md.Fields()
	fd := fields.ByName(protoreflect.Name(name))
	switch {
	case c.table.From != "":
		c.add(at, "remove one of them; only rows of a bucket can have an owner", "table %s has both an owner and from", c.md.Name())
	case fd == nil:
		var names []string
		for i := range fields.Len() {
			names = append(names, string(fields.Get(i).Name()))
		}
		hint := cmp.Or(didYouMean(name, names), fmt.Sprintf("add a string field of that name to %s", c.md.Name()))
		c.add(at, hint, "owner %q is not a field of %s", name, c.md.Name())
	case fd.Kind() != protoreflect.StringKind || fd.IsList() || fd.ContainingOneof() != nil && !fd.ContainingOneof().IsSynthetic():
		c.add(at, "it holds a session's ID; declare it as a single string outside any oneof", "owner %q is not a plain string field", name)
	case slices.ContainsFunc(c.table.Vars, func(v Var) bool { return v.Field() == fd }):
		c.add(at, "a session's ID changes; add another string field for it", "owner %q is part of the key", name)
	default:
		c.table.Owner = fd
	}
}

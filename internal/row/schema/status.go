package schema

import (
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// fieldStatus is the number of fold.v1.Field's field status.
const fieldStatus = 2

// status compiles the status fields of md. parents leads from the table's message to md.
func (c *compiler) status(md protoreflect.MessageDescriptor, parents []protoreflect.FieldDescriptor) {
	for i := range md.Fields().Len() {
		fd := md.Fields().Get(i)
		marked := findStatus(fd, map[protoreflect.FullName]bool{})
		if marked == nil {
			continue
		}
		path := append(slices.Clip(parents), fd)
		refuse := func(what, hint string) {
			c.addOnce(marked, []int32{fieldStatus}, hint, "status field %q of table %s is %s", marked.Name(), c.md.Name(), what)
		}
		inKey := func(v Var) bool { return len(v.Path) >= len(path) && slices.Equal(v.Path[:len(path)], path) }
		switch {
		case fd.ContainingOneof() != nil && !fd.ContainingOneof().IsSynthetic():
			refuse("in a oneof", "move it out, or mark a message field that holds the whole oneof")
		case marked != fd && (fd.IsList() || fd.IsMap() || slices.Contains(parents, fd)):
			refuse("in a list, a map or a recursive message", "move it out, or mark the whole field "+string(fd.Name()))
		case marked != fd:
			c.status(fd.Message(), path)
		case slices.ContainsFunc(c.table.Vars, inKey):
			refuse("part of the key", "a file must give the whole key; remove the option")
		case fd == c.table.Owner:
			refuse("the owner", "plans leave the rows of sessions alone; remove the option")
		case fd.Cardinality() == protoreflect.Required:
			refuse("required", "a new row has no status; make the field optional")
		default:
			c.table.Status = append(c.table.Status, path)
		}
	}
}

// findStatus returns fd if it is a status, or else the first status inside it, or nil. A copy of a table's row has no status.
func findStatus(fd protoreflect.FieldDescriptor, seen map[protoreflect.FullName]bool) protoreflect.FieldDescriptor {
	option := new(foldv1.Field)
	if _, err := readOption(fd, option); err == nil && option.GetStatus() {
		return fd
	}
	md := fd.Message()
	if md == nil || seen[md.FullName()] || IsTable(md) {
		return nil
	}
	seen[md.FullName()] = true
	for i := range md.Fields().Len() {
		if marked := findStatus(md.Fields().Get(i), seen); marked != nil {
			return marked
		}
	}
	return nil
}

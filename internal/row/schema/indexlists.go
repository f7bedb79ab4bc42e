package schema

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// An index goes through at most one list: a repeated field or a map. A map is a list of entries with the fields key and
// value, as in its descriptor. A second list would give a row an entry for each pair of elements.

func isList(fd protoreflect.FieldDescriptor) bool { return fd.IsList() || fd.IsMap() }

// canBeUnset reports whether a field has presence. A map's entry always has its key and its value.
func canBeUnset(fd protoreflect.FieldDescriptor) bool {
	return fd.HasPresence() && !fd.ContainingMessage().IsMapEntry()
}

// listsOn returns the dotted name of each list on a path.
func listsOn(path []protoreflect.FieldDescriptor) (lists []string) {
	var names []string
	for _, fd := range path {
		names = append(names, string(fd.Name()))
		if isList(fd) {
			lists = append(lists, strings.Join(names, "."))
		}
	}
	return lists
}

// expandMap returns the fields that a name in an index's fields stands for. A map stands for its key and its value, if
// both can be indexed.
func (c *compiler) expandMap(name string) []string {
	path, _, flaw := followPath(c.md, name, throughLists)
	if flaw != nil || len(listsOn(path)) > 1 {
		return []string{name}
	}
	if fd := path[len(path)-1]; fd.IsMap() && kindOf(fd.MapValue()) != 0 {
		return []string{name + ".key", name + ".value"}
	}
	return []string{name}
}

// sharesList reports whether f can join the fields that ix has so far. It adds a problem if they have another list.
func (c *compiler) sharesList(ix *Index, f *IndexField, sub []int32) bool {
	first := slices.IndexFunc(ix.Fields, func(other IndexField) bool { return other.Repeated })
	if first < 0 || !f.Repeated {
		return true
	}
	theirs, ours := listsOn(ix.Fields[first].Path)[0], listsOn(f.Path)[0]
	if theirs == ours {
		return true
	}
	const hint = "leave one out, and check it in the rows that a lookup returns; or declare an index for each"
	c.addOnce(c.md, sub, hint, "%s goes through two lists, %q and %q; the limit is one", ix.what(), theirs, ours)
	return false
}

// listInList refuses a path with more than one list.
func listInList(path []protoreflect.FieldDescriptor) *flaw {
	lists := listsOn(path)
	if len(lists) < 2 {
		return nil
	}
	return &flaw{
		offset:  strings.LastIndexByte(lists[1], '.') + 1,
		message: fmt.Sprintf("the path goes through two lists, %q and %q; the limit is one", lists[0], lists[1]),
		hint: fmt.Sprintf("have writers copy the values into one repeated field of the row, and index that; "+
			"or make each element of %q a row of its own table", lists[0]),
	}
}

// mapHint says what an index can name in the map fd, whose dotted name is given.
func mapHint(name string, fd protoreflect.FieldDescriptor) string {
	key, value := name+".key", name+".value"
	if kindOf(fd.MapValue()) != 0 {
		return fmt.Sprintf("write %q or %q", key, value)
	}
	if inner := firstIndexable(fd.MapValue().Message(), true); inner != "" {
		return fmt.Sprintf("write %q, or name a field of the values, such as %q", key, value+"."+inner)
	}
	return fmt.Sprintf("write %q; the values cannot be indexed", key)
}

// notInEntry describes a path whose part after the map fd begins with neither key nor value. That part is at offset.
func notInEntry(text string, offset int, fd protoreflect.FieldDescriptor) *flaw {
	name, rest := text[:offset-1], text[offset:]
	next, _, _ := strings.Cut(rest, ".")
	f := &flaw{offset, fmt.Sprintf("map %q is followed by %q, and not by key or value", name, next), mapHint(name, fd)}
	switch values := fd.MapValue().Message(); {
	case values != nil && values.Fields().ByName(protoreflect.Name(next)) != nil:
		f.hint = fmt.Sprintf("write %q", name+".value."+rest)
	case kindOf(fd.MapValue()) != 0:
		f.hint = fmt.Sprintf("write fields: %q, and pass a key and a value to the lookup; or %s", name, f.hint)
	}
	return f
}

// firstIndexable returns the name of a field of md that an index can hold, or "". md may be nil.
func firstIndexable(md protoreflect.MessageDescriptor, inList bool) string {
	if md == nil {
		return ""
	}
	for i := range md.Fields().Len() {
		fd := md.Fields().Get(i)
		if inList && isList(fd) {
			continue
		}
		if kindOf(fd) != 0 {
			return string(fd.Name())
		}
	}
	return ""
}

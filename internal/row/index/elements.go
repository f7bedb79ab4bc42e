package index

import (
	"bytes"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// listPath leads from a table's message to the repeated field or map that an index goes through.
type listPath []protoreflect.FieldDescriptor

// listOn returns the part of a field's path that ends with its list. It is empty if there is none.
func listOn(path []protoreflect.FieldDescriptor) listPath {
	at := slices.IndexFunc(path, func(fd protoreflect.FieldDescriptor) bool { return fd.IsList() || fd.IsMap() })
	return path[:at+1]
}

// element is one element of a repeated field, or one entry of a map.
type element struct {
	key   protoreflect.Value // only in a map
	value protoreflect.Value
}

// elements is the content of one row's list.
type elements struct {
	repeated protoreflect.List // nil for a map
	entries  []element         // of a map, in any order
}

// in returns the list's elements in a row. There are none if a message on the path is unset.
func (p listPath) in(m protoreflect.Message) elements {
	for _, fd := range p[:len(p)-1] {
		m = m.Get(fd).Message()
	}
	fd := p[len(p)-1]
	if fd.IsList() {
		return elements{repeated: m.Get(fd).List()}
	}
	all := m.Get(fd).Map()
	entries := make([]element, 0, all.Len())
	all.Range(func(key protoreflect.MapKey, value protoreflect.Value) bool {
		entries = append(entries, element{key.Value(), value})
		return true
	})
	return elements{entries: entries}
}

func (e elements) len() int {
	if e.repeated != nil {
		return e.repeated.Len()
	}
	return len(e.entries)
}

func (e elements) at(i int) element {
	if e.repeated != nil {
		return element{value: e.repeated.Get(i)}
	}
	return e.entries[i]
}

// sortMap gives a map's entries an order that is the same on every node.
func (e elements) sortMap() {
	slices.SortFunc(e.entries, func(a, b element) int { return strings.Compare(a.key.String(), b.key.String()) })
}

// fromElement returns the field's value in one element of its list, or false if it is unset or e is nil.
func (f *field) fromElement(e *element) (value, bool) {
	if e == nil {
		return value{}, false
	}
	v, rest := e.value, f.Path[len(f.list):]
	if e.key.IsValid() {
		if rest[0].Name() == "key" {
			v = e.key
		}
		rest = rest[1:]
	}
	for _, fd := range rest {
		m := v.Message()
		if fd.HasPresence() && !m.Has(fd) {
			return value{}, false
		}
		v = m.Get(fd)
	}
	return f.fromValue(v), true
}

// elementEntries adds a row's entries in an index that goes through a list.
func (x *Table) elementEntries(set *entrySet, ix *index, key string, source valueSource) {
	all := ix.through.in(source.message)
	if all.len() == 0 {
		x.entry(set, ix, key, source, nil) // there is one if only the order goes through the list
		return
	}
	first := set.len()
	for i := range all.len() {
		e := all.at(i)
		x.entry(set, ix, key, source, &e)
	}
	if ix.order != nil && ix.order.Repeated {
		ix.keepFirstPlaces(set, first)
	}
}

// keepFirstPlaces leaves a row one entry for each tuple: the one that comes first in the index's order. So no listing,
// page or count has the row twice. The row's entries in ix are those of set from position first on.
func (ix *index) keepFirstPlaces(set *entrySet, first int) {
	own := entrySet{buf: set.buf, spans: set.spans[first:]}
	own.sort()
	tuple := func(s entrySpan) []byte {
		entry := set.buf[s.from:s.to]
		n, _ := ix.skipTokens(entry, len(ix.fields)) // it was just built
		return entry[:n]
	}
	places := slices.CompactFunc(own.spans, func(a, b entrySpan) bool { return bytes.Equal(tuple(a), tuple(b)) })
	set.spans = set.spans[:first+len(places)]
}

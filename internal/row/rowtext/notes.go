package rowtext

import (
	"slices"
	"strings"
)

// This file ignores the names that a file has for people and other tools.

// isNote reports whether name is one of JSON Schema's, which may stand beside tables and in a row.
func isNote(name string) bool { return name == "$schema" || name == "$comment" }

// isNoteOf is isNote for a row of t, whose json_name options may give a field such a name.
func (r *Reader) isNoteOf(t Table, name string) bool {
	return isNote(name) && r.field(t.Type.Descriptor(), name) == nil
}

// hasOnlyNotes reports whether n is a mapping of notes, which must not become an empty row.
func (r *Reader) hasOnlyNotes(n *node) bool {
	isOther := func(kid node) bool { return !isNote(kid.name) }
	if n.kind != mapping || len(n.kids) == 0 || slices.ContainsFunc(n.kids, isOther) {
		return false
	}
	if r.Default == "" {
		return true
	}

	t, err := r.find(r.Default)
	isField := func(kid node) bool { return !r.isNoteOf(t, kid.name) }
	return err == nil && !slices.ContainsFunc(n.kids, isField)
}

// topLevel reads a document that is a mapping. Beside the names of tables, it may have notes and names that begin with
// "x-". A single row keeps the latter, since they can be its fields.
func (r *Reader) topLevel(n node) {
	switch rest := withoutNotes(n); {
	case len(rest.kids) == len(n.kids):
		r.item(&n)
	case len(rest.kids) == 0 && r.Default == "":
		r.hasMapping = true
	case r.isGroups(&rest):
		r.item(&rest)
	default:
		r.item(&n)
	}
}

// withoutNotes returns a mapping without what may stand beside the names of tables.
func withoutNotes(n node) node {
	n.kids = slices.DeleteFunc(slices.Clone(n.kids), func(kid node) bool {
		return isNote(kid.name) || strings.HasPrefix(kid.name, "x-")
	})
	return n
}

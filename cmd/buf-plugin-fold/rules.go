package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"buf.build/go/bufplugin/check"
	"buf.build/go/bufplugin/descriptor"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/schema"
)

// rule is one breaking rule.
type rule struct {
	id, purpose string
	optIn       bool
	// line, if set, reports whether a changed record line violates the rule.
	line func(schema.LineChange) bool
	// table, if set, compares the old and new table as a whole.
	table func(*pair, check.ResponseWriter)
	// gone reports deleted tables, and uncompared reports tables with invalid options.
	gone, uncompared bool
}

// ruleOf returns the ID of the rule that reports l, or "" if l is not breaking.
func ruleOf(l schema.LineChange) string {
	switch {
	case l.Class != schema.Breaking:
		return ""
	case l.Name == "bucket":
		return "FOLD_BUCKET_SAME"
	case strings.HasPrefix(l.Name, "var "), strings.HasPrefix(l.Name, "name "):
		return "FOLD_PART_ENCODING_SAME"
	case strings.HasPrefix(l.Name, "index "):
		return "FOLD_RETIRED_INDEX"
	case isMember(l.Name):
		return "FOLD_VALUES_READABLE"
	}
	return "FOLD_KEY_PATTERN_SAME"
}

// isMember reports whether a line is about a field or an enum value.
func isMember(line string) bool {
	return strings.HasPrefix(line, "field ") || strings.HasPrefix(line, "value ")
}

func breaks(id string) func(schema.LineChange) bool {
	return func(l schema.LineChange) bool { return ruleOf(l) == id }
}

var rules = []rule{
	{
		id: "FOLD_TABLE_NO_DELETE", gone: true,
		purpose: "Checks that tables are not deleted.",
	},
	{
		id: "FOLD_BUCKET_SAME", line: breaks("FOLD_BUCKET_SAME"),
		purpose: "Checks that tables stay in their logical bucket.",
	},
	{
		id: "FOLD_KEY_PATTERN_SAME", line: breaks("FOLD_KEY_PATTERN_SAME"), uncompared: true,
		purpose: "Checks that the key patterns of tables stay the same.",
	},
	{
		id: "FOLD_PART_ENCODING_SAME", line: breaks("FOLD_PART_ENCODING_SAME"),
		purpose: "Checks that key variables keep their types and encodings.",
	},
	{
		id: "FOLD_RETIRED_INDEX", line: breaks("FOLD_RETIRED_INDEX"), table: unretired,
		purpose: "Checks that the names of removed indexes are retired, and not used again.",
	},
	{
		id: "FOLD_VALUES_READABLE", line: breaks("FOLD_VALUES_READABLE"),
		purpose: "Checks that fields and enum values keep the names, numbers and types that the codecs of their tables read.",
	},
	{
		id: "FOLD_NO_REFOLD", optIn: true, line: func(l schema.LineChange) bool { return l.Class == schema.Refold },
		purpose: "Checks that no store has to recheck its rows.",
	},
}

// pair holds the old and new version of a table.
type pair struct {
	was, is       protoreflect.MessageDescriptor
	before, after *schema.Table
}

// note adds an annotation at a place in the table's option.
func (p *pair) note(w check.ResponseWriter, sub []int32, format string, args ...any) {
	file, path := place(p.is, sub)
	w.AddAnnotation(check.WithFileNameAndSourcePath(file, path), check.WithAgainstDescriptor(p.was),
		check.WithMessage(fmt.Sprintf("table %s: ", p.is.FullName())+fmt.Sprintf(format, args...)))
}

func (r *rule) run(w check.ResponseWriter, q check.Request) {
	now := messages(q.FileDescriptors())
	for _, was := range tablesOf(q.AgainstFileDescriptors()) {
		is := now[was.FullName()]
		if is == nil || !schema.IsTable(is) {
			is = successor(q, was)
		}
		if is == nil {
			if r.gone {
				gone(w, q, was, now[was.FullName()])
			}
			continue
		}
		p := &pair{was: was, is: is}
		if schema.IsOutdated(was) && r.uncompared {
			p.note(w, nil, "cannot be compared with its previous version, whose copy of options.proto is outdated; "+
				"run `go tool protoc-gen-fold generate` on that version first")
		}
		var problems []schema.Problem
		if p.before, problems = schema.Compile(was); len(problems) > 0 {
			continue // no store can have rows of it
		}
		if p.after, problems = schema.Compile(is); len(problems) > 0 {
			if r.uncompared {
				p.note(w, nil, "cannot be compared with its previous version: %s", problems[0].Message)
			}
			continue
		}
		r.compare(w, p)
	}
}

// successor returns the new table that takes the keys of a removed one, or nil unless there is exactly one. A store
// takes it for the same table under another name.
func successor(q check.Request, was protoreflect.MessageDescriptor) (found protoreflect.MessageDescriptor) {
	before, problems := schema.Compile(was)
	if len(problems) > 0 {
		return nil
	}
	earlier := messages(q.AgainstFileDescriptors())
	for _, is := range tablesOf(q.FileDescriptors()) {
		after, problems := schema.Compile(is)
		if old := earlier[is.FullName()]; len(problems) > 0 || old != nil && schema.IsTable(old) {
			continue
		}
		if _, overlap := schema.Overlap(before, after); overlap {
			if found != nil {
				return nil
			}
			found = is
		}
	}
	return found
}

func (r *rule) compare(w check.ResponseWriter, p *pair) {
	if r.line != nil {
		for _, l := range schema.Classify(p.before.Record()+p.before.FieldRecord(), p.after.Record()+p.after.FieldRecord()).Changes {
			if r.line(l) {
				p.note(w, optionOf(p.is, l.Name), "%s", text(l))
			}
		}
	}
	if r.table != nil {
		r.table(p, w)
	}
}

// text formats a change on one line.
func text(l schema.LineChange) string {
	switch {
	case !l.InNew:
		return fmt.Sprintf("%s (%q) was removed: %v, %s", l.Name, l.Old, l.Class, l.Reason)
	case !l.InOld:
		return fmt.Sprintf("%s (%q) was added: %v, %s", l.Name, l.New, l.Class, l.Reason)
	}
	return fmt.Sprintf("%s changed from %q to %q: %v, %s", l.Name, l.Old, l.New, l.Class, l.Reason)
}

func gone(w check.ResponseWriter, q check.Request, was, is protoreflect.MessageDescriptor) {
	if is != nil {
		w.AddAnnotation(check.WithDescriptor(is), check.WithAgainstDescriptor(was), check.WithMessagef("message %s is no longer a table", was.FullName()))
		return
	}
	at := []check.AddAnnotationOption{check.WithAgainstDescriptor(was), check.WithMessagef("table %s was deleted", was.FullName())}
	file := was.ParentFile().Path()
	if slices.ContainsFunc(q.FileDescriptors(), func(f descriptor.FileDescriptor) bool { return f.ProtoreflectFileDescriptor().Path() == file }) {
		at = append(at, check.WithFileName(file))
	}
	w.AddAnnotation(at...)
}

// unretired reports removed or formerly retired indexes that are missing from retired_index.
func unretired(p *pair, w check.ResponseWriter) {
	used := func(name string) bool {
		return slices.ContainsFunc(p.after.Indexes, func(ix schema.Index) bool { return ix.Name == name })
	}
	for _, ix := range p.before.Indexes {
		if !used(ix.Name) && !slices.Contains(p.after.RetiredIndexes, ix.Name) {
			p.note(w, []int32{tableIndex}, "index %s was removed: add retired_index: %q", ix.Name, ix.Name)
		}
	}
	for _, name := range p.before.RetiredIndexes {
		if !used(name) && !slices.Contains(p.after.RetiredIndexes, name) {
			p.note(w, []int32{tableRetiredIndex}, "the name %s is no longer retired: add retired_index: %q", name, name)
		}
	}
}

// lint reports invalid table options.
func lint(_ context.Context, w check.ResponseWriter, q check.Request) error {
	for _, f := range q.FileDescriptors() {
		if f.IsImport() {
			continue
		}
		for _, md := range schema.Tables(f.ProtoreflectFileDescriptor()) {
			_, problems := schema.Compile(md)
			for _, p := range problems {
				message := p.Message
				if p.Hint != "" {
					message += "; " + p.Hint
				}
				file := p.File
				if file == nil {
					file = md.ParentFile()
				}
				w.AddAnnotation(check.WithFileNameAndSourcePath(file.Path(), longest(file, p.Path)), check.WithMessage(message))
			}
		}
	}
	return nil
}

func tablesOf(files []descriptor.FileDescriptor) (all []protoreflect.MessageDescriptor) {
	for _, f := range files {
		if !f.IsImport() {
			all = append(all, schema.Tables(f.ProtoreflectFileDescriptor())...)
		}
	}
	return all
}

// messages returns the files' messages, including nested ones, by full name.
func messages(files []descriptor.FileDescriptor) map[protoreflect.FullName]protoreflect.MessageDescriptor {
	all := map[protoreflect.FullName]protoreflect.MessageDescriptor{}
	var walk func(protoreflect.MessageDescriptors)
	walk = func(mds protoreflect.MessageDescriptors) {
		for i := range mds.Len() {
			all[mds.Get(i).FullName()] = mds.Get(i)
			walk(mds.Get(i).Messages())
		}
	}
	for _, f := range files {
		walk(f.ProtoreflectFileDescriptor().Messages())
	}
	return all
}

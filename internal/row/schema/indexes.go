package schema

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/row/keyenc"
)

const (
	indexNameHint  = "use lower-case words of letters and digits joined by single underscores, such as by_node"
	indexTypesHint = "an index takes string, bytes, bool, integer, enum, Timestamp and Duration fields"
)

// indexes compiles index and retired_index.
func (c *compiler) indexes() {
	keyProblems := len(c.problems) // indexOfKey needs a valid key
	for i, option := range c.option.GetIndex() {
		problems := len(c.problems)
		ix := Index{Name: option.GetName(), GoName: indexGoName(option.GetName()), Unique: option.GetUnique(), OneLabel: option.GetOneLabel()}
		c.indexName(i)
		c.indexFields(i, &ix)
		if option.GetIgnoreCase() && len(c.problems) == problems {
			c.indexIgnoreCase(i, &ix)
		}
		c.indexOrder(i, &ix)
		if ix.OneLabel && option.GetHost() == "" {
			c.add([]int32{tableIndex, int32(i), indexOneLabel}, "add host, or leave one_label out", "%s has one_label, but no host", ix.what())
		}
		if ix.StopAtHost = option.GetStopAtHost(); ix.StopAtHost && option.GetHost() == "" {
			c.add([]int32{tableIndex, int32(i), indexStopAtHost}, "add host, or leave stop_at_host out",
				"%s has stop_at_host, but no host", ix.what())
		}
		if len(c.problems) > problems {
			continue
		}
		c.indexTwice(i, &ix)
		if keyProblems == 0 && !ix.Longest() && ix.OrderBy == nil && !ix.IgnoresCase() {
			c.indexOfKey(i, &ix)
		}
		c.table.Indexes = append(c.table.Indexes, ix)
	}
	c.retired()
}

// indexGoName returns ByNode for both "by_node" and "node".
func indexGoName(name string) string {
	if strings.HasPrefix(name, "by_") {
		return fieldGoName(name)
	}
	return "By" + fieldGoName(name)
}

func isLowerSnake(s string) bool {
	for i := range len(s) {
		c, first := s[i], i == 0 || s[i-1] == '_'
		switch {
		case isLower(c), isDigit(c) && i > 0, c == '_' && !first:
		default:
			return false
		}
	}
	return s != "" && s[len(s)-1] != '_'
}

// indexName checks the name of index i against its form and against the indexes before it.
func (c *compiler) indexName(i int) {
	all := c.option.GetIndex()
	name, sub := all[i].GetName(), []int32{tableIndex, int32(i), indexName}
	switch {
	case name == "":
		c.add(sub[:2], fmt.Sprintf("add name: %q", cmp.Or(lowerSnake("by_"+strings.Join(all[i].GetFields(), "_")), "by_field")), "index %d has no name", i+1)
		return
	case !isLowerSnake(name):
		hint := indexNameHint
		if snake := lowerSnake(name); snake != "" {
			hint = fmt.Sprintf("write %q", snake)
		}
		c.add(sub, hint, "index name %q is not in lower_snake_case", name)
		return
	}
	for j, other := range all[:i] {
		switch {
		case other.GetName() == name:
			c.add(sub, "rename one of them, or leave it out", "index %q is declared twice (as index %d and %d)", name, j+1, i+1)
			return
		case isLowerSnake(other.GetName()) && indexGoName(other.GetName()) == indexGoName(name):
			c.add(sub, "choose another name", "index %q and index %q both become %s", other.GetName(), name, indexGoName(name))
			return
		}
	}
}

// lowerSnake converts a name like "byNode", "ByNode" or "by-node" to snake case, or returns "".
func lowerSnake(s string) string {
	var b strings.Builder
	for i := range len(s) {
		c := s[i]
		switch {
		case isUpper(c):
			if i > 0 && !isUpper(s[i-1]) {
				b.WriteByte('_')
			}
			b.WriteByte(c - 'A' + 'a')
		case isLower(c) || isDigit(c):
			b.WriteByte(c)
		default:
			b.WriteByte('_')
		}
	}
	snake := strings.Join(strings.FieldsFunc(b.String(), func(r rune) bool { return r == '_' }), "_")
	if !isLowerSnake(snake) || snake == "by" || strings.ContainsFunc(s, func(r rune) bool { return r > unicode.MaxASCII }) {
		return ""
	}
	return snake
}

// indexPart is a field as an index's option names it.
type indexPart struct {
	name  string
	match Match
	sub   []int32
}

// indexParts returns the fields of index i, in the order of its tuple.
func (c *compiler) indexParts(i int) (parts []indexPart) {
	option := c.option.GetIndex()[i]
	for j, written := range option.GetFields() {
		for _, name := range c.expandMap(written) {
			parts = append(parts, indexPart{name, MatchExact, []int32{tableIndex, int32(i), indexFields, int32(j)}})
		}
	}
	pattern := func(name string, match Match, number int32) {
		if name != "" {
			parts = append(parts, indexPart{name, match, []int32{tableIndex, int32(i), number}})
		}
	}
	pattern(option.GetHost(), MatchHost, indexHost)
	pattern(option.GetPath(), MatchPath, indexPath)
	pattern(option.GetCidr(), MatchCIDR, indexCIDR)
	return parts
}

func (c *compiler) indexFields(i int, ix *Index) {
	parts := c.indexParts(i)
	switch {
	case len(parts) == 0 && c.option.GetIndex()[i].GetOrderBy() != "":
		return
	case len(parts) == 0:
		c.add([]int32{tableIndex, int32(i)}, "add the fields that rows are looked up by", "%s has no fields", ix.what())
		return
	case len(parts) > maxIndexFields:
		c.add(parts[maxIndexFields].sub, "remove the least selective fields; a map counts as two",
			"%s has %d fields; the limit is %d", ix.what(), len(parts), maxIndexFields)
		return
	case ix.Unique && parts[len(parts)-1].match != MatchExact:
		c.add([]int32{tableIndex, int32(i), indexUnique}, "leave unique out; rows with the same pattern match in key order",
			"%s finds the longest match and cannot be unique", ix.what())
	}
	for j, p := range parts {
		if slices.ContainsFunc(parts[:j], func(q indexPart) bool { return q.name == p.name }) {
			c.add(p.sub, "leave one out", "%s has field %q twice", ix.what(), p.name)
			continue
		}
		if f, ok := c.indexField(ix, p); ok && c.sharesList(ix, &f, p.sub) {
			ix.Fields = append(ix.Fields, f)
		}
	}
}

// indexIgnoreCase compiles ignore_case.
func (c *compiler) indexIgnoreCase(i int, ix *Index) {
	for j := range ix.Fields {
		f := &ix.Fields[j]
		f.IgnoreCase = f.Kind == keyenc.KindString && f.Match == MatchExact
	}

	option, sub := c.option.GetIndex()[i], []int32{tableIndex, int32(i), indexIgnoreCase}
	switch {
	case option.GetPath() != "": // a rule for /admin would seem to cover /ADMIN
		c.add(sub, "leave ignore_case out; a path always matches with its letter case",
			"%s has both ignore_case and path", ix.what())
	case !ix.IgnoresCase():
		hint := "leave ignore_case out; it applies only to the strings in fields"
		if option.GetHost() != "" {
			hint = "leave ignore_case out; a host always matches in any letter case"
		}
		c.add(sub, hint, "%s has ignore_case, but no string in fields", ix.what())
	}
}

// indexOrder compiles order_by.
func (c *compiler) indexOrder(i int, ix *Index) {
	option := c.option.GetIndex()[i]
	part := indexPart{name: option.GetOrderBy(), sub: []int32{tableIndex, int32(i), indexOrderBy}}
	switch {
	case part.name == "":
		return
	case ix.Unique:
		c.add(part.sub, "leave out unique or order_by", "%s is unique, so it has no rows to sort", ix.what())
		return
	case ix.Longest():
		c.add(part.sub, "leave order_by out", "%s finds the longest match, which decides the order of its rows", ix.what())
		return
	case slices.ContainsFunc(c.indexParts(i), func(p indexPart) bool { return p.name == part.name }):
		c.add(part.sub, "name another field, or remove it from fields", "%s has %q in fields, so all rows of a listing have the same value", ix.what(), part.name)
		return
	case strings.ContainsAny(part.name, "-+, "):
		c.add(part.sub, "write the name of one field; fold.Reverse() lists in descending order", "%s: %q is not a field name or a dotted path of them", ix.what(), part.name)
		return
	}
	f, ok := c.indexField(ix, part)
	if !ok || !c.sharesList(ix, &f, part.sub) {
		return
	}
	if slices.ContainsFunc(f.Path, isRedacted) {
		c.add(part.sub, "name another field", "%s cannot be sorted by %q: it has debug_redact, and a page token holds its value", ix.what(), part.name)
		return
	}
	f.Enc = f.Kind.Default() // the field's own may not preserve order
	ix.OrderBy = &f
}

func isRedacted(fd protoreflect.FieldDescriptor) bool {
	options, _ := fd.Options().(*descriptorpb.FieldOptions)
	return options.GetDebugRedact()
}

// what describes the index for an error message.
func (ix *Index) what() string {
	if ix.Name == "" {
		return "the index"
	}
	return fmt.Sprintf("index %q", ix.Name)
}

// indexField compiles one field of an index. It has added a problem if it is not ok.
func (c *compiler) indexField(ix *Index, part indexPart) (f IndexField, ok bool) {
	name := part.name
	report := func(offset int, hint, format string, args ...any) {
		c.add(part.sub, hint, "%s: %s", ix.what(), fmt.Sprintf(format, args...))
		p := &c.problems[len(c.problems)-1]
		p.Literal, p.Offset = name, offset
	}
	for segment := range strings.SplitSeq(name, ".") {
		if !isFieldName(segment) {
			report(0, fieldFormHint(name, part.match), "%q is not a field name or a dotted path of them", name)
			return f, false
		}
	}
	path, missing, flaw := followPath(c.md, name, throughLists)
	flaw = cmp.Or(listInList(path), flaw)
	switch {
	case missing && c.isKeyOnly(name):
		report(0, "an index takes fields of the message; add one for it", "{%s} is in the key only", name)
		return f, false
	case flaw != nil:
		report(flaw.offset, flaw.hint, "%s", flaw.message)
		return f, false
	}
	f = IndexField{Name: name, Path: path, Match: part.match}
	fd := f.Field()
	f.Kind, f.Repeated = kindOf(fd), slices.ContainsFunc(path, isList)
	for _, fd := range path {
		f.Presence = f.Presence || canBeUnset(fd)
	}
	at := strings.LastIndexByte(name, '.') + 1
	switch {
	case fd.IsMap():
		report(at, mapHint(name, fd), "field %q is a map, and cannot be used here as a whole", fd.Name())
		return f, false
	case f.Match != MatchExact && fd.Kind() != protoreflect.StringKind:
		report(at, "name a string field that holds the pattern", "field %q is not a string, which %s requires", fd.Name(), strings.ToLower(string(f.Match)))
		return f, false
	case isFloat(fd):
		report(at, "use an integer or a string", "field %q is %s; floating point cannot be indexed (NaN, -0)", fd.Name(), fd.Kind())
		return f, false
	case f.Kind == 0 && isGroup(fd.Message()):
		report(at, insideHint(&f), "field %q is a group and cannot be indexed", fd.Name())
		return f, false
	case f.Kind == 0:
		report(at, insideHint(&f), "field %q is message %s and cannot be indexed", fd.Name(), fd.Message().FullName())
		return f, false
	}
	if flaw := c.halfFilled(name, path); flaw != nil {
		report(flaw.offset, flaw.hint, "%s", flaw.message)
		return f, false
	}
	f.Enc, ok = c.indexEncoding(&f)
	return f, ok
}

// halfFilled rejects a field that contains, or is inside, one that BIND_FILL sets from the key:
// neither the key nor the value holds all of it.
func (c *compiler) halfFilled(name string, path []protoreflect.FieldDescriptor) *flaw {
	if c.table.Bind != foldv1.Bind_BIND_FILL {
		return nil
	}
	for i := range c.table.Vars {
		v := &c.table.Vars[i]
		n := min(len(v.Path), len(path))
		if v.KeyOnly() || len(v.Path) == len(path) || !slices.Equal(v.Path[:n], path[:n]) {
			continue
		}
		return &flaw{message: fmt.Sprintf("bind: BIND_FILL fills %q from the key, and not %q", v.Name, name), hint: fmt.Sprintf("write %q", v.Name)}
	}
	return nil
}

// fieldFormHint suggests a fix for a malformed index field, such as "{a}" or "a, b".
func fieldFormHint(text string, match Match) string {
	if match != MatchExact {
		return "write the name of the field that holds the pattern; each row has its own"
	}
	var names []string
	for name := range strings.SplitSeq(text, ",") {
		name = strings.TrimSuffix(strings.TrimPrefix(strings.TrimSpace(name), "{"), "}")
		for part := range strings.SplitSeq(name, ".") {
			if !isFieldName(part) {
				return `write the name of a field, "name", or of one in an inner message, "spec.name"`
			}
		}
		names = append(names, fmt.Sprintf("%q", name))
	}
	if len(names) == 1 {
		return "write " + names[0]
	}
	return "write fields: [" + strings.Join(names, ", ") + "]"
}

func (c *compiler) isKeyOnly(name string) bool {
	return slices.ContainsFunc(c.table.Vars, func(v Var) bool { return v.Name == name && v.KeyOnly() && v.Kind != 0 })
}

// insideHint names a field inside of a message field that can be indexed.
func insideHint(f *IndexField) string {
	if inner := firstIndexable(f.Field().Message(), f.Repeated); inner != "" {
		return fmt.Sprintf("name a field in it, such as %q", f.Name+"."+inner)
	}
	return indexTypesHint
}

// indexEncoding returns the field's encoding if it can encode every value, or else the default.
func (c *compiler) indexEncoding(f *IndexField) (keyenc.Encoding, bool) {
	fd := f.Field()
	chosen, ok := c.fieldEncoding(fd)
	if !ok {
		return 0, false
	}
	if chosen.Descriptor().Values().ByNumber(chosen.Number()) == nil {
		c.addOnce(fd, []int32{fieldEnc}, newerHint, "%s has no value %d", chosen.Descriptor().Name(), chosen)
		return 0, false
	}
	enc := keyenc.Encoding(chosen) // the numbers are the same
	maybeUUID := f.Kind == keyenc.KindString || f.Kind == keyenc.KindBytes
	switch {
	case enc == 0:
		return f.Kind.Default(), true
	case !enc.Fits(f.Kind) && !(enc == keyenc.EncUUID && maybeUUID):
		v := Var{Name: f.Name, Path: f.Path, Kind: f.Kind}
		c.addOnce(fd, []int32{fieldEnc}, "allowed: "+encodingsOf(f.Kind, maybeUUID), "%s does not apply to %s", chosen, v.what())
		return 0, false
	case enc == keyenc.EncVerbatim || enc == keyenc.EncUUID || enc == keyenc.EncEnumName:
		return f.Kind.Default(), true
	}
	return enc, true
}

// indexTwice refuses a second index of the same fields.
func (c *compiler) indexTwice(i int, ix *Index) {
	for j := range c.table.Indexes {
		if other := &c.table.Indexes[j]; other.Definition() == ix.Definition() {
			c.add([]int32{tableIndex, int32(i)}, "one of them is enough; unique adds to what an index can do",
				"index %q has the same fields as index %q", ix.Name, other.Name)
			return
		}
	}
}

// indexOfKey rejects an index on the key or a prefix of it. A unique index on a proper prefix is
// allowed, because it detects a second row.
func (c *compiler) indexOfKey(i int, ix *Index) {
	vars := c.table.Vars
	n := len(ix.Fields)
	if n > len(vars) || ix.Unique && n < len(vars) {
		return
	}
	for j := range ix.Fields {
		if ix.Fields[j].Name != vars[j].Name {
			return
		}
	}
	sub := []int32{tableIndex, int32(i)}
	if n == len(vars) {
		c.add(sub, "use Get", "index %q has the fields of the key", ix.Name)
		return
	}
	prefix := c.table.GoName + "By"
	for _, v := range vars[:n] {
		prefix += v.GoName
	}
	c.add(sub, fmt.Sprintf("use List and Count with %s(...)", prefix), "index %q repeats the beginning of key %q", ix.Name, c.option.GetKey())
}

// retired compiles retired_index.
func (c *compiler) retired() {
	names := c.option.GetRetiredIndex()
	for i, name := range names {
		sub := []int32{tableRetiredIndex, int32(i)}
		live := slices.IndexFunc(c.option.GetIndex(), func(ix *foldv1.Index) bool {
			return isLowerSnake(ix.GetName()) && indexGoName(ix.GetName()) == indexGoName(name)
		})
		switch {
		case !isLowerSnake(name):
			c.add(sub, indexNameHint, "retired_index %q is not a valid index name", name)
		case slices.Contains(names[:i], name):
			c.add(sub, "leave one out", "retired_index %q is listed twice", name)
		case live >= 0:
			used := c.option.GetIndex()[live].GetName()
			at := []int32{tableIndex, int32(live), indexName}
			if used == name {
				c.add(at, "choose another name", "index %q is listed in retired_index", used)
			} else {
				c.add(at, "choose another name", "index %q becomes %s, as did %q, which is listed in retired_index", used, indexGoName(used), name)
			}
		}
	}
	c.table.RetiredIndexes = slices.Clone(names)
}

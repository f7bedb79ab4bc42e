package schema

import (
	"fmt"
	"slices"
	"strings"
)

// fieldComparison finds the changes of fields and enum values under which existing values would be misread. Binary values
// identify a field by its number and JSON values by its name, so each codec has its own pass. Types are compared by their
// members: renaming one changes nothing.
type fieldComparison struct {
	before, after recordLines
	uses          func(name string) bool // nil without stored values to look at
	json          bool
	seen          map[[2]string]bool
	changes       []LineChange
}

func classifyFields(before, after recordLines, uses func(string) bool) []LineChange {
	if len(before.types) == 0 || len(after.types) == 0 {
		return nil
	}
	c := fieldComparison{before: before, after: after, uses: uses}
	was, is := before.values[lineMessage], after.values[lineMessage]
	for _, codec := range []string{"PROTO", "PROTOJSON"} {
		if before.reads(codec) && after.reads(codec) {
			c.json, c.seen = codec == "PROTOJSON", map[[2]string]bool{}
			c.message(was, is)
		}
	}
	payload := func(r recordLines) *member {
		return r.types[r.values[lineMessage]].find(func(m *member) bool { return !r.has(lineVar + m.name) })
	}
	if f, g := payload(before), payload(after); f != nil && g != nil && before.reads("JSON_VALUE") && after.reads("JSON_VALUE") {
		c.json, c.seen = true, map[[2]string]bool{}
		c.fieldType(was, f, g)
	}
	if before.reads("RAW") && after.reads("RAW") {
		if f, g := payload(before), payload(after); f != nil && g != nil && f.kind != g.kind {
			c.field(was, f, g, Refold, "a string accepts only valid UTF-8", "")
		}
	}
	return c.changes
}

// visit reports whether the pair of types has not been compared yet.
func (c *fieldComparison) visit(was, is string) bool {
	first := !c.seen[[2]string{was, is}]
	c.seen[[2]string{was, is}] = true
	return first
}

// add keeps the worst change of each line.
func (c *fieldComparison) add(l LineChange) {
	switch i := slices.IndexFunc(c.changes, func(o LineChange) bool { return o.Name == l.Name }); {
	case i < 0:
		c.changes = append(c.changes, l)
	case c.changes[i].Class < l.Class:
		c.changes[i] = l
	}
}

func (c *fieldComparison) field(owner string, f, g *member, class Class, reason, fix string) {
	l := LineChange{Name: lineField + owner + " " + f.number, Old: f.String(), InOld: true, Class: class, Reason: reason, fix: fix}
	if g != nil {
		l.New, l.InNew = g.String(), true
	}
	c.add(l)
}

func (c *fieldComparison) message(was, is string) {
	if !c.visit(was, is) {
		return
	}
	olds, news := c.before.types[was], c.after.types[is]
	for _, f := range olds {
		if was == c.before.values[lineMessage] && c.filled(f) {
			continue
		}
		successor := c.binarySuccessor
		if c.json {
			successor = c.jsonSuccessor
		}
		if g := successor(was, f, olds, news); g != nil {
			c.fieldType(was, f, g)
		}
	}
	for _, g := range news {
		if g.label == "required" && olds.byNumber(g.number) == nil {
			c.add(LineChange{Name: lineField + is + " " + g.number, New: g.String(), InNew: true, Class: Refold,
				Reason: "values without the field can't be decoded"})
		}
	}
}

// filled reports whether both schemas take a field of the table's message from the key.
func (c *fieldComparison) filled(f *member) bool {
	return c.before.values["bind"] == "FILL" && c.after.values["bind"] == "FILL" && c.before.has(lineVar+f.name)
}

// binarySuccessor returns the field that reads what binary values have for f, or nil.
func (c *fieldComparison) binarySuccessor(owner string, f *member, olds, news members) *member {
	g, named := news.byNumber(f.number), news.byName(f.name)
	// A field may hand its name to a new one and stay under a fresh name, as legacy_port does for port.
	if named == nil || named == g || g != nil && olds.byName(g.name) == nil && olds.byNumber(named.number) == nil {
		return g
	}
	c.field(owner, f, g, Breaking, fmt.Sprintf("binary values have %s under number %s, and it would be read from number %s", f.name, f.number, named.number),
		fmt.Sprintf("give field %s the number %s again", f.name, f.number))
	return nil
}

// jsonSuccessor returns the field that reads what JSON values have for f, or nil.
func (c *fieldComparison) jsonSuccessor(owner string, f *member, olds, news members) *member {
	g := news.byName(f.name)
	if g == nil {
		g = news.byJSON(f.json)
	}
	if same := news.byNumber(f.number); same != nil && olds.byName(same.name) == nil && (g == nil || olds.byNumber(g.number) == nil) {
		g = same // renamed
	}
	if g == nil {
		return nil
	}
	// Writers send the JSON name. Other clients may send the field's own, which only stored values can show.
	used := func(name string) bool { return c.uses == nil && name == f.json || c.uses != nil && c.uses(name) }
	for _, name := range slices.Compact([]string{f.json, f.name}) {
		// f's own name may be the JSON name of another field, and then never meant f.
		if news.byJSON(name) == g || olds.byJSON(name) != f || !used(name) {
			continue
		}
		fix := fmt.Sprintf("keep the name in JSON: set [json_name = %q] on field %s", name, g.name)
		if news.byJSON(name) != nil || f.json != f.name && used(f.json) && used(f.name) {
			fix = fmt.Sprintf("name field %s %s again, with [json_name = %q]", g.number, f.name, f.json)
		}
		c.field(owner, f, g, Breaking, fmt.Sprintf("JSON values have the field as %q, which %s would not read", name, g.name), fix)
		return nil
	}
	return g
}

func (c *fieldComparison) fieldType(owner string, f, g *member) {
	single := func(m *member) bool { return m.label == "singular" || m.label == "required" }
	shapeFits := f.label == g.label || single(f) && single(g) || !c.json && g.label == "repeated"
	switch {
	case !shapeFits || c.family(f) != c.family(g):
		c.field(owner, f, g, Breaking, "existing values have the field in a form that the new type does not read",
			fmt.Sprintf("give field %s its old type, and add a field with a new name and number for the new one", g.name))
		return
	case f.kind != g.kind || f.label != g.label:
		c.field(owner, f, g, Refold, "the field is decoded as another type", "")
	}
	switch {
	case f.typ == "" || g.typ == "":
	case f.kind == "enum":
		c.enum(f.typ, g.typ)
	default:
		c.message(f.typ, g.typ)
	}
}

// family returns one name for all types that the codec writes in the same form.
func (c *fieldComparison) family(f *member) string {
	if c.json {
		switch f.kind {
		case "message", "group":
			if strings.HasPrefix(f.typ, "google.protobuf.") { // well-known types have JSON forms of their own
				return f.typ
			}
			return "object"
		case "string", "bytes", "bool", "enum":
			return f.kind
		}
		return "number"
	}
	switch f.kind {
	case "int32", "int64", "uint32", "uint64", "bool", "enum":
		return "varint"
	case "sint32", "sint64":
		return "zigzag"
	case "sfixed32", "sfixed64":
		return f.kind[1:]
	case "string", "message":
		return "bytes"
	}
	return f.kind
}

func (c *fieldComparison) enum(was, is string) {
	if !c.visit(was, is) {
		return
	}
	for _, w := range c.after.types[is] {
		if c.json && c.after.types[typeUnknownNames] != nil && c.before.types[was].byName(w.name) == nil && c.uses != nil && c.uses(w.name) {
			c.add(LineChange{Name: lineValue + is + " " + w.name, New: w.number, InNew: true, Class: Refold,
				Reason: "JSON values with this name were read as an unknown number"})
		}
	}
	for _, v := range c.before.types[was] {
		l := LineChange{Name: lineValue + was + " " + v.name, Old: v.number, InOld: true, Class: Breaking,
			fix: fmt.Sprintf("keep %s = %s; in enum %s", v.name, v.number, is)}
		switch w := c.after.types[is].byName(v.name); {
		case c.json && w == nil && (c.uses == nil || c.uses(v.name)):
			l.Reason = "JSON values with this name would be read as an unknown number"
			if c.after.types[is].byNumber(v.number) != nil {
				l.fix += ", with option allow_alias = true;"
			}
			c.add(l)
		case !c.json && w != nil && w.number != v.number:
			l.New, l.InNew, l.Reason = w.number, true, "binary values have the old number"
			c.add(l)
		}
	}
}

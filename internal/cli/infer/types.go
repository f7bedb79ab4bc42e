package infer

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	typeValue     = "google.protobuf.Value"
	typeStruct    = "google.protobuf.Struct"
	typeList      = "google.protobuf.ListValue"
	typeTimestamp = "google.protobuf.Timestamp"

	maxFields  = 300 // an object with more names is a map
	maxNesting = 12  // of messages; deeper objects are untyped
)

// describeValues chooses the codec and adds the fields of the value.
func (t *table) describeValues(o Options) {
	if t.describeBinary(o.Messages) {
		return
	}
	rows := t.rowsToType(o.Typed)
	var kinds kind
	var values []any
	for _, r := range rows {
		kinds, values = kinds|r.kind&^kindNull, append(values, r.json)
	}
	m, names := t.message, columnsOf(values)
	f := &field{typ: "string"}
	t.codec = "RAW"
	switch {
	case kinds == 0 && slices.ContainsFunc(t.rows, is(kindBroken)):
		t.codec, f.typ = "JSON_VALUE", typeValue
		t.note("no value is complete JSON, so the table is untyped; correct the values and infer again")
	case kinds&kindBinary != 0:
		f.typ = "bytes"
		if n := count(rows, is(kindBinary)); n*2 < len(rows) && !most(rows, is(kindObject)) {
			t.note("%d of the values %s not plain UTF-8 text, so all are read as bytes", n, isOrAre(n))
		} else if o.Messages == nil && !most(rows, is(kindObject)) {
			t.note("values are binary; if they are protobuf, pass --descriptor")
		}
	case kinds&kindNotJSON != 0 && kinds&(kindObject|kindArray) != 0:
		t.note("only some values are JSON, so all are read as text")
	case kinds&kindNotJSON != 0, kinds == 0, kinds == kindBool|kindNumber:
	case kinds == kindNumber && (numberType("", values) == "string" || slices.ContainsFunc(rows, isVersion)):
	case kinds == kindObject && !names.isMap(t.valueName(), m.ids):
		t.codec, names.objects = "JSON", len(values) // an empty value lacks every field
		m.addFields(t.valueName(), names)
		if n := count(rows, is(kindNull)); n > 0 {
			t.note("%d of the values %s empty or null; such a value is read as a row with no field set", n, isOrAre(n))
		}
		return
	default:
		t.codec, f = "JSON_VALUE", m.fieldFor(cmp.Or(t.valueName(), "item"), values, len(values))
		if f.typ == "int64" && fractionField.MatchString(snake(m.name)) {
			f.typ = "double"
		}
		if f.typ == typeValue {
			t.note("values have several JSON types, so they are untyped; if the keys tell them apart, pass --key")
		}
	}
	f.name = m.fieldNames.claim("value")
	m.fields = []*field{f}
}

// valueName returns the last token of the keys if that is one plural word, as in team.{id}.members, and otherwise "".
func (t *table) valueName() string {
	last := func(r *row) string { return r.tokens[len(r.tokens)-1] }
	if name := identifier(last(t.rows[0]), "item"); isPlural(name) && every(t.rows, func(r *row) bool { return last(r) == last(t.rows[0]) }) {
		return name
	}
	return ""
}

func (t *table) note(format string, args ...any) {
	t.notes = append(t.notes, fmt.Sprintf(format, args...))
}

// isVersion reports whether a bare number could be a version, where 1.10 is not 1.1.
func isVersion(r *row) bool {
	_, decimals, ok := strings.Cut(fmt.Sprint(r.json), ".")
	return ok && (slices.ContainsFunc(r.tokens, versionWord.MatchString) ||
		len(decimals) > 1 && strings.HasSuffix(decimals, "0") && !slices.ContainsFunc(r.tokens, fractionField.MatchString))
}

// columns are the members of some objects, by name.
type columns struct {
	objects int
	names   []string // in the order of their first use
	values  map[string][]any
}

func columnsOf(values []any) columns {
	c, lastIn := columns{values: map[string][]any{}}, map[string]int{}
	for _, v := range values {
		o, ok := v.(object)
		if ok {
			c.objects++
		}
		for _, m := range o {
			if c.values[m.name] == nil {
				c.names = append(c.names, m.name)
			}
			if lastIn[m.name] != c.objects { // a name that an object has twice counts once
				c.values[m.name], lastIn[m.name] = append(c.values[m.name], m.value), c.objects
			}
		}
	}
	return c
}

func (c columns) all() (values []any) {
	for _, name := range c.names {
		values = append(values, c.values[name]...)
	}
	return values
}

// kindsIn returns the kinds of the values that are not null.
func kindsIn(values []any) (kinds kind) {
	for _, v := range values {
		kinds |= kindOf(v) &^ kindNull
	}
	return kinds
}

func isNull(v any) bool { return v == nil }

// addFields adds the fields for the objects under a name.
func (m *message) addFields(under string, c columns) {
	m.mayBeMap = c.mayBeMap(under)
	for _, name := range c.names {
		own := m.fieldNames.claim(identifier(name, "field"))
		m.typeNames[squash(own)+"entry"] = true // the entry type, if it becomes a map
		m.fields = append(m.fields, &field{name: own, json: name, inJSON: true})
	}
	for _, f := range m.fields {
		typed := m.fieldFor(f.name, c.values[f.json], c.objects)
		f.label, f.typ, f.comment = typed.label, typed.typ, typed.comment
	}
}

// fieldFor returns an unnamed field for the values that some of n objects have under one name.
func (m *message) fieldFor(name string, values []any, n int) *field {
	switch kindsIn(values) {
	case kindArray:
		var elements []any
		for _, v := range values {
			list, _ := v.([]any)
			elements = append(elements, list...)
		}
		f := m.element(singular(name), elements)
		if f.typ == typeValue { // protojson refuses null for a repeated Value
			f.typ = typeList
		} else {
			f.label = "repeated"
		}
		return f
	case kindObject:
		if c := columnsOf(values); c.isMap(name, m.ids) {
			f := m.element(singular(name), c.all())
			if f.typ == typeValue {
				f.typ = typeStruct
			} else {
				f.typ = "map<string, " + f.typ + ">"
			}
			return f
		}
	}
	f := m.single(name, values)
	if (len(values) < n || slices.ContainsFunc(values, isNull)) && f.typ == strings.ToLower(f.typ) { // messages have presence anyway
		f.label = "optional"
	}
	return f
}

// element is like single for the elements of a list or map, where only a Value can be null.
func (m *message) element(name string, values []any) *field {
	if slices.ContainsFunc(values, isNull) {
		return &field{typ: typeValue, comment: "has nulls"}
	}
	return m.single(name, values)
}

// single returns a field that is neither a list nor a map, and declares its message if it needs one.
func (m *message) single(name string, values []any) *field {
	_, values = partition(values, isNull)
	switch kindsIn(values) {
	case 0:
		return &field{typ: typeValue, comment: "always empty or null in the sample"}
	case kindBool:
		return &field{typ: "bool"}
	case kindString:
		if every(values, func(v any) bool { _, ok := instant(v); return ok }) {
			return &field{typ: typeTimestamp}
		}
		return &field{typ: "string"}
	case kindNumber:
		if typ := numberType(name, values); typ != "string" {
			return &field{typ: typ}
		}
		return &field{typ: "string", comment: "no number type holds all of them exactly; Put writes strings"}
	case kindNumber | kindString:
		if typ := numberType(name, values); typ != "string" && slices.ContainsFunc(values, isLongQuoted) {
			return &field{typ: "string", comment: "numbers, the long ones in quotes; Put writes strings"}
		} else if typ != "string" {
			return &field{typ: typ, comment: "some are in quotes; Put writes numbers"}
		}
		if slices.ContainsFunc(values, func(v any) bool { n, ok := v.(json.Number); return ok && !fitsDouble(string(n)) }) {
			return &field{typ: "string", comment: "strings and long numbers; Put writes strings"}
		}
	case kindArray:
		return &field{typ: typeList}
	case kindObject:
		c := columnsOf(values)
		if c.isMap("", m.ids) || m.depth == maxNesting {
			return &field{typ: typeStruct}
		}
		inner := m.declare(pascal(name))
		inner.addFields(name, c)
		return &field{typ: inner.name}
	}
	return &field{typ: typeValue, comment: "has several types"}
}

// isLongQuoted reports whether v is a number in quotes that JavaScript can't hold safely without them.
func isLongQuoted(v any) bool {
	text, _ := v.(string)
	f, _ := strconv.ParseFloat(text, 64)
	return math.Abs(f) >= 1<<53
}

var utc = regexp.MustCompile(`^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?Z$`)

// instant parses a time that a Timestamp holds without loss. It would drop an offset.
func instant(v any) (time.Time, bool) {
	text, _ := v.(string)
	if !utc.MatchString(text) {
		return time.Time{}, false
	}
	t, err := time.Parse(time.RFC3339Nano, text)
	return t, err == nil && t.Year() > 0
}

// quotedNumber matches strings that lose nothing as numbers, unlike "007" and "1.10".
var quotedNumber = whole(`0 -?[1-9]\d* -?(0|[1-9]\d*)\.\d*[1-9]`)

// numberType returns the first type that holds all the values exactly, or "string".
func numberType(name string, values []any) string {
	var texts []string
	for _, v := range values {
		if text, ok := v.(string); ok && !quotedNumber.MatchString(text) {
			return "string"
		} else if v != nil {
			texts = append(texts, fmt.Sprint(v))
		}
	}
	double := every(texts, fitsDouble)
	switch {
	case double && fractionField.MatchString(name): // JavaScript and Go write 21.0 as 21
	case every(texts, func(s string) bool { _, err := strconv.ParseInt(s, 10, 64); return err == nil }):
		return "int64"
	case every(texts, func(s string) bool { _, err := strconv.ParseUint(s, 10, 64); return err == nil }):
		return "uint64"
	case !double:
		return "string"
	}
	return "double"
}

// fitsDouble reports whether a JSON number is what some double looks like when it is printed with as many digits.
func fitsDouble(text string) bool {
	f, err := strconv.ParseFloat(text, 64)
	if err != nil || !strings.ContainsAny(text, ".eE") {
		return err == nil && strconv.FormatFloat(f, 'f', -1, 64) == text
	}
	significant := func(text string) string {
		mantissa, _, _ := strings.Cut(strings.ToLower(text), "e")
		return strings.Trim(strings.Replace(mantissa, ".", "", 1), "-0")
	}
	want := significant(text)
	return significant(strconv.FormatFloat(f, 'e', -1, 64)) == want || significant(strconv.FormatFloat(f, 'e', len(want)-1, 64)) == want
}

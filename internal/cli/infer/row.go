package infer

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"io"
	"regexp"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/typedfold/fold/internal/row/rowcodec"
)

// kind is a set of forms that values have.
type kind uint16

const (
	kindNull kind = 1 << iota // or an empty value
	kindBool
	kindNumber
	kindString
	kindArray
	kindObject
	kindText
	kindBinary
	kindBroken // begins like a JSON object and is none, or is JSON that is cut off

	kindScalar  = kindNull | kindBool | kindNumber | kindString | kindText
	kindNotJSON = kindText | kindBinary | kindBroken
)

// A JSON value is nil, a bool, a json.Number, a string, an []any or an object.
type object []member

type member struct {
	name  string
	value any
}

func kindOf(v any) kind {
	switch v.(type) {
	case bool:
		return kindBool
	case json.Number:
		return kindNumber
	case string:
		return kindString
	case []any:
		return kindArray
	case object:
		return kindObject
	}
	return kindNull
}

// parseJSON parses valid JSON, keeping the order of names and the digits of numbers. An empty text is null.
func parseJSON(text []byte) any {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	return nextValue(d)
}

func nextValue(d *json.Decoder) any {
	token, _ := d.Token()
	switch token {
	case json.Delim('['):
		var list []any
		for d.More() {
			list = append(list, nextValue(d))
		}
		_, _ = d.Token()
		return list
	case json.Delim('{'):
		var o object
		for d.More() {
			name, _ := nextValue(d).(string)
			o = append(o, member{name, nextValue(d)})
		}
		_, _ = d.Token()
		return o
	}
	return token
}

// row is a parsed entry.
type row struct {
	Entry
	tokens         []string
	kind           kind
	json           any
	cut, malformed bool   // the value is the beginning of JSON; it begins as only JSON does, and is none
	fields         object // of a JSON object or a protobuf message
}

func newRow(e Entry, protobuf bool) *row {
	r := &row{Entry: e, tokens: strings.Split(e.Key, ".")}
	text := rowcodec.TrimJSON(e.Value)
	if len(text) == 0 || utf8.Valid(text) && json.Valid(text) {
		r.json = parseJSON(text)
		r.kind = kindOf(r.json)
		r.fields, _ = r.json.(object)
		return r
	}
	if protobuf && bytes.ContainsFunc(e.Value, func(c rune) bool { return c < ' ' || c == utf8.RuneError }) {
		r.fields = wireFields(e.Value)
	}
	if r.fields == nil && (text[0] == '{' || text[0] == '[') {
		err := firstError(text)
		r.cut = errors.Is(err, io.ErrUnexpectedEOF)
		r.malformed = r.cut || err != nil && objectStart.Match(text)
	}
	switch {
	case r.cut:
		r.kind = kindBroken
	case r.fields != nil, !utf8.Valid(text), bytes.ContainsFunc(text, func(c rune) bool { return c < ' ' && !strings.ContainsRune("\t\r\n", c) }):
		r.kind = kindBinary
	case text[0] == '{':
		r.kind = kindBroken
	default:
		r.kind = kindText
	}
	return r
}

var objectStart = regexp.MustCompile(`^[[\s]*\{\s*"`)

// firstError returns nil if text is a series of JSON values.
func firstError(text []byte) error {
	for d := jsontext.NewDecoder(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true)); ; {
		if _, err := d.ReadValue(); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// wireFields returns the fields of binary protobuf under their tags, or nil if b is something else.
func wireFields(b []byte) (fields object) {
	for len(b) > 0 {
		number, typ, n := protowire.ConsumeField(b)
		if n < 0 {
			return nil
		}
		fields, b = append(fields, member{name: string(protowire.AppendTag(nil, number, typ))}), b[n:]
	}
	return fields
}

func is(k kind) func(*row) bool { return func(r *row) bool { return r.kind&k != 0 } }

// token returns token i of the key, or for a tail all from there on.
func (r *row) token(i int, tail bool) string {
	if tail {
		return strings.Join(r.tokens[i:], ".")
	}
	return r.tokens[i]
}

// echo returns the field in which most rows repeat a part of their key, or "". always is true if all rows with a readable
// value do.
func echo(rows []*row, i int, tail bool) (name string, always bool) {
	hits, tokens, readable := map[string]int{}, map[string]bool{}, 0
	for _, r := range rows {
		if r.fields != nil || r.kind&(kindNull|kindObject) != 0 {
			readable++
		}
		token := r.token(i, tail)
		tokens[token] = true
		for _, m := range r.fields {
			if m.value == any(token) || m.value == any(json.Number(token)) {
				if hits[m.name]++; hits[m.name] > hits[name] {
					name = m.name
				}
			}
		}
	}
	// Small numbers agree by chance: the order 1 has the quantity 1.
	chance := !idField.MatchString(snake(name)) && every(rows, func(r *row) bool { return digits.MatchString(r.token(i, tail)) }) && len(tokens) < 5
	if name == "" || chance || 3*hits[name] < 2*readable {
		return "", false
	}
	return name, hits[name] == readable
}

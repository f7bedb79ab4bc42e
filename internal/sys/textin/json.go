package textin

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// JSON decodes one JSON value strictly. It refuses invalid UTF-8, unpaired surrogates, and repeated or unknown fields. The
// field names in its options are lower-case.
type JSON struct {
	// Raw names a field whose value is kept as written, so only its syntax is checked.
	Raw string
	// Map names a field whose keys are case-sensitive.
	Map string
	// MaxItems limits the total number of items in the arrays of a name. It is checked before they are allocated.
	MaxItems map[string]int
	// Secret keeps all parts of the input out of errors.
	Secret bool
}

// JSONError is a mistake at a place in a JSON text. Line and Column count from 1.
type JSONError struct {
	Line, Column int
	Reason       string
}

func (e *JSONError) Error() string {
	return fmt.Sprintf("line %d, column %d: %s", e.Line, e.Column, e.Reason)
}

func errorAt(b []byte, offset int, reason string) error {
	before := b[:max(0, min(offset, len(b)))]
	line := before[bytes.LastIndexByte(before, '\n')+1:]
	return &JSONError{Line: 1 + bytes.Count(before, []byte("\n")), Column: 1 + utf8.RuneCount(line), Reason: reason}
}

// detail returns a part of the input for an error, shortened and after a space.
func (j JSON) detail(text string) string {
	if j.Secret {
		return ""
	}
	return fmt.Sprintf(" %.100s", text)
}

// Unmarshal checks b and decodes it into v.
func (j JSON) Unmarshal(b []byte, v any) error {
	if err := j.Check(b); err != nil {
		return err
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	err := d.Decode(v)
	if err == nil {
		return nil
	}
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return errorAt(b, int(wrong.Offset)-1, "wrong type of value"+j.detail("for "+cmp.Or(wrong.Field, "an object")+": "+wrong.Value))
	}
	if name, ok := strings.CutPrefix(err.Error(), "json: unknown field "); ok { // it has no type and no offset
		at := bytes.Index(b, []byte(name+":"))
		if at < 0 {
			at = bytes.Index(b, []byte(name))
		}
		return errorAt(b, at, "unknown field"+j.detail(name))
	}
	return errors.New("invalid value" + j.detail("("+err.Error()+")"))
}

// Check returns a *JSONError for the mistakes that can be found without a Go type.
func (j JSON) Check(b []byte) error {
	if !utf8.Valid(b) {
		for i := 0; ; {
			c, n := utf8.DecodeRune(b[i:])
			if c == utf8.RuneError && n == 1 {
				return errorAt(b, i, "the text is not UTF-8")
			}
			i += n
		}
	}
	if !json.Valid(b) {
		return j.syntaxError(b)
	}
	w := walker{JSON: j, b: b, items: map[string]int{}}
	return w.value("", false)
}

func (j JSON) syntaxError(b []byte) error {
	bad, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(b, new(struct{})))
	if !ok || strings.HasPrefix(bad.Error(), "unexpected end") {
		return errorAt(b, len(b), "unexpected end of JSON")
	}
	at := max(int(bad.Offset)-1, 0)
	before := bytes.TrimSpace(b[:at])
	switch c := b[at]; {
	case (c == ']' || c == '}') && bytes.HasSuffix(before, []byte(",")):
		return errorAt(b, at, "JSON allows no comma before a closing bracket")
	case c == '/' || c == '#':
		return errorAt(b, at, "JSON allows no comments")
	case c == 0:
		return errorAt(b, at, "a NUL byte, as in UTF-16; save the text as UTF-8")
	case json.Valid(before):
		return errorAt(b, at, "more text after the JSON value")
	}
	return errorAt(b, at, "invalid JSON"+j.detail("("+bad.Error()+")"))
}

// maxFields bounds the field names that a walker holds.
const maxFields = 1 << 16

// walker walks a text that json.Valid has accepted, which also bounds its depth.
type walker struct {
	JSON
	b      []byte
	at     int
	fields []field // of the objects that are open
	items  map[string]int
}

type field struct {
	name string
	at   int
}

// peek skips space and separators, and returns the next byte.
func (w *walker) peek() byte {
	for w.b[w.at] <= ' ' || w.b[w.at] == ',' || w.b[w.at] == ':' {
		w.at++
	}
	return w.b[w.at]
}

// value walks the value of the named field. A raw one is only skipped.
func (w *walker) value(name string, raw bool) error {
	switch w.peek() {
	case '"':
		return w.text(raw)
	case '{':
		return w.object(name, raw)
	case '[':
		most, limited := w.MaxItems[name]
		for w.at++; w.peek() != ']'; {
			if limited {
				if w.items[name]++; w.items[name] > most {
					return errorAt(w.b, w.at, fmt.Sprintf("too many %s: at most %d are allowed", name, most))
				}
			}
			if err := w.value("", raw); err != nil {
				return err
			}
		}
		w.at++
	default:
		for w.at < len(w.b) && strings.IndexByte(",]}", w.b[w.at]) < 0 {
			w.at++
		}
	}
	return nil
}

func (w *walker) object(name string, raw bool) error {
	outer := len(w.fields)
	for w.at++; w.peek() != '}'; {
		f := field{at: w.at}
		if err := w.text(raw); err != nil {
			return err
		}
		if !raw {
			f.name = fieldName(w.b[f.at:w.at], w.Map != "" && name == w.Map)
			if w.fields = append(w.fields, f); len(w.fields) > maxFields {
				return errorAt(w.b, f.at, fmt.Sprintf("more than %d fields", maxFields))
			}
		}
		if err := w.value(f.name, raw || w.Raw != "" && f.name == w.Raw); err != nil {
			return err
		}
	}
	w.at++
	own := w.fields[outer:]
	w.fields = w.fields[:outer]
	slices.SortFunc(own, func(a, b field) int { return cmp.Or(cmp.Compare(a.name, b.name), a.at-b.at) })
	for i := 1; i < len(own); i++ {
		if own[i].name == own[i-1].name {
			return errorAt(w.b, own[i].at, "repeated field"+w.detail(strconv.Quote(own[i].name)))
		}
	}
	return nil
}

// fieldName unquotes a name. Unless exact, it folds the case as encoding/json does to match the fields of a struct.
func fieldName(quoted []byte, exact bool) string {
	name := string(quoted[1 : len(quoted)-1])
	if !strings.ContainsFunc(name, func(c rune) bool { return c < '_' || c > 'z' }) {
		return name
	}
	var plain string
	_ = json.Unmarshal(quoted, &plain) // it is valid
	if exact {
		return plain
	}
	return strings.ToLower(strings.ToUpper(plain))
}

func (w *walker) text(raw bool) error {
	b, i := w.b, w.at+1
	for ; b[i] != '"'; i++ {
		if b[i] != '\\' {
			continue
		}
		if c := escaped(b[i:]); !raw && utf16.IsSurrogate(c) {
			if utf16.DecodeRune(c, escaped(b[i+6:])) == utf8.RuneError {
				return errorAt(b, i, "half of a surrogate pair, which has no form in UTF-8")
			}
			i += 6
		}
		i++
	}
	w.at = i + 1
	return nil
}

// escaped returns the value of the \uXXXX that b begins with, or 0.
func escaped(b []byte) rune {
	if !bytes.HasPrefix(b, []byte(`\u`)) {
		return 0
	}
	n, _ := strconv.ParseUint(string(b[2:6]), 16, 16) // it is valid
	return rune(n)
}

package textin

import (
	"bytes"
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/transform"
)

// JSON decodes one JSON value strictly. It refuses invalid UTF-8, unpaired surrogates, and repeated or unknown fields. The
// field names in its options are lower-case.
type JSON struct {
	// Raw names a field whose value is kept as written, so only its syntax is checked.
	Raw string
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

// Unmarshal checks b and decodes it into v. The names of a struct's fields match in any case.
func (j JSON) Unmarshal(b []byte, v any) error {
	if err := j.Check(b); err != nil {
		return err
	}
	options := jsonv2.JoinOptions(jsonv2.RejectUnknownMembers(true),
		jsonv2.MatchCaseInsensitiveNames(true), json.MatchCaseSensitiveDelimiter(true))
	if j.Raw != "" { // Check has been strict with all other values
		options = jsonv2.JoinOptions(options, jsonv2.WithUnmarshalers(jsonv2.UnmarshalFromFunc(readAsWritten)))
	}
	return j.explain(b, jsonv2.Unmarshal(b, v, options))
}

// readAsWritten reads a value that may have repeated fields and unpaired surrogates.
func readAsWritten(d *jsontext.Decoder, raw *json.RawMessage) error {
	return jsonv2.UnmarshalDecode(d, raw, jsonv2.WithUnmarshalers(nil), // or it would call this function again
		jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
}

// Check returns a *JSONError for the mistakes that can be found without a Go type.
func (j JSON) Check(b []byte) error {
	if _, valid, err := transform.Bytes(encoding.UTF8Validator, b); err != nil {
		return errorAt(b, valid, "the text is not UTF-8")
	}
	c := counter{JSON: j, b: b, d: jsontext.NewDecoder(bytes.NewBuffer(b)), items: map[string]int{}}
	if err := c.value(""); err != nil {
		return j.explain(b, err)
	}
	if rest := bytes.TrimLeft(c.d.UnreadBuffer(), space); len(rest) > 0 {
		return errorAt(b, len(b)-len(rest), cmp.Or(commonMistake(rest), "more text after the JSON value"))
	}
	return nil
}

const space = " \t\r\n"

// explain rewords an error of the JSON library, whose own text quotes the input.
func (j JSON) explain(b []byte, err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errorAt(b, len(b), "unexpected end of JSON")
	}
	if bad, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		at := min(int(bad.ByteOffset), len(b))
		if errors.Is(err, jsontext.ErrDuplicateName) {
			return errorAt(b, at, "repeated field"+j.detail(strconv.Quote(bad.JSONPointer.LastToken())))
		}
		return errorAt(b, at, cmp.Or(commonMistake(b[at:]), "invalid JSON"+j.detail("("+bad.Err.Error()+")")))
	}
	if bad, ok := errors.AsType[*jsonv2.SemanticError](err); ok {
		at := int(bad.ByteOffset)
		if errors.Is(err, jsonv2.ErrUnknownName) {
			return errorAt(b, at, "unknown field"+j.detail(strconv.Quote(bad.JSONPointer.LastToken())))
		}
		kind := cmp.Or(map[jsontext.Kind]string{'{': "object", '[': "array"}[bad.JSONKind], bad.JSONKind.String())
		field, got := cmp.Or(string(bad.JSONPointer), "an object"), cmp.Or(string(bad.JSONValue), kind)
		return errorAt(b, at, "wrong type of value"+j.detail("for "+field+": "+got))
	}
	return err
}

// commonMistake names the mistake that text begins with, or returns "". It quotes nothing.
func commonMistake(text []byte) string {
	begins := func(pattern string) bool {
		matches, _ := regexp.Match("^"+pattern, text) // the patterns are valid
		return matches
	}
	switch {
	case begins(`,\s*[\]}]`):
		return "JSON allows no comma before a closing bracket"
	case begins(`[/#]`):
		return "JSON allows no comments"
	case begins(`\x00`):
		return "a NUL byte, as in UTF-16; save the text as UTF-8"
	case begins(`(?i)\\ud[89a-f][0-9a-f]{2}`):
		return "half of a surrogate pair, which has no form in UTF-8"
	}
	return ""
}

// maxFields bounds the names of one object, which the decoder holds to find repeated ones.
const maxFields = 1 << 16

// counter enforces MaxItems and maxFields. Its decoder checks the syntax, and bounds the depth.
type counter struct {
	JSON
	b     []byte
	d     *jsontext.Decoder
	items map[string]int
}

// value reads the value of the named field.
func (c *counter) value(name string) error {
	if c.Raw != "" && name == c.Raw {
		return readAsWritten(c.d, new(json.RawMessage))
	}
	token, err := c.d.ReadToken()
	switch token.Kind() {
	case '[':
		return c.array(name)
	case '{':
		return c.object()
	}
	return err
}

func (c *counter) array(name string) error {
	most, isLimited := c.MaxItems[name]
	for c.d.PeekKind() != ']' {
		if err := c.value(""); err != nil {
			return err
		}
		if !isLimited {
			continue
		}
		if c.items[name]++; c.items[name] > most {
			return errorAt(c.b, int(c.d.InputOffset()), fmt.Sprintf("too many %s: at most %d are allowed", name, most))
		}
	}
	_, err := c.d.ReadToken()
	return err
}

func (c *counter) object() error {
	for range maxFields + 1 {
		name, err := c.d.ReadToken()
		if err != nil || name.Kind() == '}' {
			return err
		}
		// Both conversions are needed to fold the case as Unmarshal does.
		if err := c.value(strings.ToLower(strings.ToUpper(name.String()))); err != nil {
			return err
		}
	}
	return errorAt(c.b, int(c.d.InputOffset()), fmt.Sprintf("more than %d fields", maxFields))
}

package textin

import (
	"encoding/json"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

// decodings returns what Decode makes of a text, and what NewReader does if the text arrives byte by byte.
func decodings(in string) (results [2]string) {
	show := func(text []byte, err error) string {
		if err != nil {
			return err.Error()
		}
		return string(text)
	}
	slow := NewReader(iotest.OneByteReader(strings.NewReader(in)))
	return [2]string{show(Decode([]byte(in))), show(io.ReadAll(slow))}
}

func TestDecode(t *testing.T) {
	long := strings.Repeat("é😀\n", 5000)
	for in, want := range map[string]string{
		"": "", "a": "a", BOM: "", BOM + "é": "é", "\xff\xfe": "", "a\ufffd": "a\ufffd", BOM + long: long,

		"\xff\xfe\xe9\x00\x3d\xd8\x00\xde":                                  "é😀",
		"\xfe\xff" + strings.Repeat("\x00\xe9\xd8\x3d\xde\x00\x00\n", 5000): long,

		"\xef":                          "line 1: " + notUTF8,
		BOM + "a\r\ncaf\xe9":            "line 2: " + notUTF8,
		"a\rb\r\xe9\r":                  "line 3: " + notUTF8,
		long + "\xe9" + long:            "line 5001: " + notUTF8,
		"\xff\xfea":                     "line 1: " + notUTF16,
		"\xff\xfe\n\x00\x3d\xd8":        "line 2: " + notUTF16,
		"\xff\xfe\x3d\xd8a\x00":         "line 1: " + notUTF16,
		"\xff\xfe\x00\x00a\x00\x00\x00": "line 1: " + hasNUL,
		"a\x00\xe9\x00":                 "line 1: " + hasNUL,
	} {
		for _, got := range decodings(in) {
			if got != want {
				t.Errorf("%.40q: got %.100q, want %.100q", in, got, want)
			}
		}
	}
}

var strict = JSON{Raw: "raw", Map: "map", MaxItems: map[string]int{"items": 2}}

// samples maps JSON to a part of its error, or to "" if it is valid.
var samples = map[string]string{
	`{"text":"\ud83d\ude00 \\ud800 \" \ufffd"}`:    "",
	`{"raw":{"a":"\ud800","a":1,"items":[1,2,3]}}`: "",
	` {"map":{"a":1 ,"A":2}, "items":[ 1, 2 ]} `:   "",
	"{\n\"text\":\"é\xe9\"}":                       "line 2, column 10: the text is not UTF-8",
	`{"text":"\ud800"}`:                            "surrogate",
	`{"text":"\ude00\ud83d"}`:                      "surrogate",
	`{"text":"a","raw":{},"T\u0065xt":"b"}`:        `column 22: repeated field "text"`,
	`{"map":{"a":1,"a":2}}`:                        "repeated field",
	`{"ITEMſ":[1,2,3]}`:                            "too many items",
	"{\"items\":[1,\n]}":                           "line 2, column 1: JSON allows no comma",
	"// c\n{}":                                     "no comments",
	`{}}`:                                          "more text after",
	"{\n\"txt\":1}":                                `line 2, column 1: unknown field "txt"`,
	`{"text":1}`:                                   "wrong type of value for Text: number",
	``:                                             "unexpected end",
}

func TestJSON(t *testing.T) {
	for in, want := range samples {
		var v struct {
			Text  string
			Raw   json.RawMessage
			Map   map[string]int
			Items []int
		}
		if err := strict.Unmarshal([]byte(in), &v); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", in, err, want)
		}
	}
}

// FuzzCheck checks that what encoding/json writes is accepted, and that no input causes a panic.
func FuzzCheck(f *testing.F) {
	for in := range samples {
		f.Add(in)
	}
	f.Fuzz(func(t *testing.T, in string) {
		_ = strict.Check([]byte(in))
		b, err := json.Marshal(map[string]string{in: in})
		if err = errors.Join(err, strict.Check(b)); err != nil {
			t.Errorf("%s: %v", b, err)
		}
	})
}

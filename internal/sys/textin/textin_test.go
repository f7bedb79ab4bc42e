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

		"\xff\xfe\xfd\xffa\x00":                                             "\ufffda",
		"\xfe\xff" + strings.Repeat("\xff\xfd", 5000):                       strings.Repeat("\ufffd", 5000),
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

var strict = JSON{Raw: "raw", MaxItems: map[string]int{"items": 2}}

// samples maps JSON to a part of its error, or to "" if it is valid.
var samples = map[string]string{
	`{"text":"\ud83d\ude00 \\ud800 \" \ufffd"}`:    "",
	`{"raw":{"a":"\ud800","a":1,"items":[1,2,3]}}`: "",
	` {"map":{"a":1 ,"A":2}, "items":[ 1, 2 ]} `:   "",
	"{\n\"text\":\"é\xe9\"}":                       "line 2, column 10: the text is not UTF-8",
	`{"text":"\ud800"}`:                            "surrogate",
	`{"text":"\ude00\ud83d"}`:                      "surrogate",
	`{"text":"a","raw":{},"T\u0065xt":"b"}`:        `column 22: repeated field "Text"`,
	`{"map":{"a":1,"a":2}}`:                        "repeated field",
	`{"ITEMſ":[1,2,3]}`:                            "too many items",
	"{\"items\":[1,\n]}":                           "line 1, column 12: JSON allows no comma",
	`{"te_xt":"a"}`:                                "unknown field",
	`{"text":"a",}`:                                "no comma",
	`{"text":"a" /* c */}`:                         "no comments",
	`{"raw":{"a":}}`:                               "invalid JSON",
	"{\"raw\":\"\xe9\"}":                           "not UTF-8",
	`{"raw":1,"text":"\ud800"}`:                    "surrogate",
	`{"text":"a"`:                                  "unexpected end",
	strings.Repeat("[", 1<<20):                     "max depth",
	"// c\n{}":                                     "no comments",
	`{}}`:                                          "more text after",
	"{\n\"txt\":1}":                                `line 2, column 1: unknown field "txt"`,
	`{"text":{}}`:                                  "for /text: object",
	`[]`:                                           "for an object: array",
	`{"text":1}`:                                   "wrong type of value for /text: number",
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
			t.Errorf("%.80q: got %v, want %q", in, err, want)
		}
	}
}

func TestSecretInputReachesNoError(t *testing.T) {
	for _, in := range []string{
		`{"QQ":1}`, `{"map":{"QQ":1,"QQ":1}}`, `{"map":{"QQ":"QQ"}}`, `{"text":QQ}`, `{"text":"\QQ"}`, `{}QQ`,
		`{"text":"QQ\ud800QQ"}`, `{"text":"QQ`, `"QQ"`, `{"map":{"a":7777777777777777777777}}`, `{QQ:1}`,
	} {
		var v struct {
			Text string
			Map  map[string]int
		}
		err := JSON{Secret: true}.Unmarshal([]byte(in), &v)
		if bad, ok := errors.AsType[*JSONError](err); !ok || strings.ContainsAny(bad.Reason, "Q7") {
			t.Errorf("%s: got %v, want a JSONError that quotes nothing", in, err)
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

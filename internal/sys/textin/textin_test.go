package textin

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
)

func TestDecode(t *testing.T) {
	for in, want := range map[string]string{
		"": "", "a": "a", "\xef": "\xef", "caf\xe9": "caf\xe9", BOM + "é": "é", "\xff\xfe": "",
		"\xff\xfe\xe9\x00\x3d\xd8\x00\xde": "é😀", "\xfe\xff\x00\xe9\xd8\x3d\xde\x00": "é😀",
	} {
		if got, err := Decode([]byte(in)); err != nil || string(got) != want {
			t.Errorf("%q: got %q, %v, want %q", in, got, err, want)
		}
	}
	for _, in := range []string{"\xff\xfea", "\xff\xfe\x3d\xd8", "\xff\xfe\x3d\xd8a\x00", "\xff\xfe\x00\x00a\x00\x00\x00", "a\x00b\x00"} {
		if got, err := Decode([]byte(in)); !errors.Is(err, ErrEncoding) {
			t.Errorf("%q: got %q, %v", in, got, err)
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

package infer

import (
	"fmt"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/typedfold/fold/internal/testkit"
)

func readText(text string) (got string, err error) {
	s := NewSample(10)
	err = ReadFile(strings.NewReader(text), func(e Entry) error { s.Add(e); return nil })
	for _, e := range s.entries() {
		got += fmt.Sprintf("%s=%s;", e.Key, e.Value)
	}
	return got, err
}

func TestFileForms(t *testing.T) {
	const a, b = `{"key":"a","value":{"x":"é}"}}`, `{"key":"b","value":"007"}`
	for _, text := range []string{
		a + "\n" + b,
		"# dump\n\n" + a + "\n \n\ufeff" + b + "\n\x1a",
		"[\n" + a + ",\n{\n \"Key\": \"b\",\n \"revision\": 3,\n \"value_base64\": \"MDA3\"\n}\n]\n",
		`{"key":"a","value":1}{"key":"c","value":1}` + a + b + `{"key":"c","operation":"DEL"}`,
		"key,value\na,\"{\"\"x\"\":\"\"é}\"\"}\"\nb,007\n",
		"sep=;\nMy bucket;;\n\n\"Value\"; Key ;\n\"{\"\"x\"\":\"\"é}\"\"}\";a;\n;;\n007;b;\n",
		"key\tvalue\na\t{\"x\":\"é}\"}\nb\t007\n",
	} {
		windows := strings.ReplaceAll(text, "\n", "\r\n")
		wide := testkit.Value(unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(windows))
		for _, text := range []string{text, strings.ReplaceAll(text, "\n", "\r"), "\ufeff" + windows, wide} {
			if got, err := readText(text); err != nil || got != `a={"x":"é}"};b=007;` {
				t.Errorf("%q: %s, %v", text, got, err)
			}
		}
	}
}

func TestFileErrors(t *testing.T) {
	const first = "{\"key\":\"a\",\n\"value\":1}\n"
	for text, want := range map[string]string{
		first + `{"key":"b"}`:                `line 3: the object has no "value"`,
		first + `{"key":null,"value":1}`:     `line 3: the object has no "key"`,
		first + `{"key":"b","value":{}`:      "line 3: the object lacks",
		first + `{'key':'b'}`:                "line 3: invalid JSON",
		first + "b 1":                        "line 3: expected a JSON object",
		"{" + strings.Repeat(" ", maxRecord): "16 MiB",
		"{\x00\"\x00":                        "UTF-16",
		"a,1\n":                              "CSV header",
		"title\nkey,value\na,1,5\n":          "line 3: the row has 3 cells",
		"key,value\na,\"x\nb,1\n":            "line 2",
		"key\tvalue\na\t\"x\nb\t1\n":         "line 2",
	} {
		if _, err := readText(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.80q: %v, want %s", text, err, want)
		}
	}
}

func TestAnotherEncodingIsRefused(t *testing.T) {
	for _, lines := range []int{1, sniffBytes} {
		for _, text := range []string{
			"key,value\n" + strings.Repeat("a,1\n", lines) + "K\xf6ln,1\n",
			"key,value\n" + strings.Repeat("a,1\n", lines-1) + "b,\"\nK\xf6ln\"\n",
			"\n" + strings.Repeat(`{"key":"a","value":1}`+"\n", lines) + "{\"key\":\"K\xf6ln\",\"value\":1}",
		} {
			want := fmt.Sprintf("line %d: the text is not UTF-8; save it as UTF-8", lines+2)
			if _, err := readText(text); err == nil || err.Error() != want {
				t.Errorf("%.40q: got %v, want %s", text, err, want)
			}
		}
	}
}

package bucket

import (
	"strings"
	"testing"
)

func TestAuthors(t *testing.T) {
	for label, want := range map[string]string{
		"":                             "",
		"ci 4f2a1c9 <ø@example.com>":   "ci 4f2a1c9 <ø@example.com>",
		" ci\r\n":                      "ci",
		"a\r\nKV-Operation: DEL":       "a??KV-Operation: DEL",
		"a\tb\x1b[2J\u202e\xff":        "a?b?[2J??",
		"a" + strings.Repeat("ø", 100): "a" + strings.Repeat("ø", 63),
	} {
		if got := CleanAuthor(label); got != want || CheckAuthor(got) != nil {
			t.Errorf("CleanAuthor(%q) = %q (%v), want %q", label, got, CheckAuthor(got), want)
		}
		if err := CheckAuthor(label); (err == nil) != (label == want) {
			t.Errorf("CheckAuthor(%q) = %v, want an error: %v", label, err, label != want)
		}
	}
}

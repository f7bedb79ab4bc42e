package casefold

import (
	"strings"
	"testing"
	"unicode"
)

func TestString(t *testing.T) {
	for text, want := range map[string]string{
		"":                        "",
		"Ann@Example.COM":         "ann@example.com",
		"Straße STRAẞE":           "strasse strasse",
		"ΟΔΟΣ οδος":               "οδοσ οδοσ",
		"I ı İ":                   "i ı i\u0307",
		"É E\u0301":               "é e\u0301",
		"A\xffÉ\xe2\x82":          "a\xffé\xe2\x82",
		"\u13A0\uAB70\xff":        "\u13A0\u13A0\xff", // Cherokee
		strings.Repeat("Aß", 999): strings.Repeat("ass", 999),
	} {
		if got := String(text); got != want || !Equal(text, want) {
			t.Errorf("%+q: got %+q and Equal %t, want %+q and true", text, got, Equal(text, want), want)
		}
	}
}

func TestAllCasesOfALetterFoldAlike(t *testing.T) {
	for r := range unicode.MaxRune {
		other := unicode.SimpleFold(r)
		if other == r {
			continue
		}
		if got, want := String(string(other)), String(string(r)); got != want {
			t.Errorf("%U folds to %+q, want %+q as for %U", other, got, want, r)
		}
	}
}

package keyenc

import (
	"testing"

	"github.com/typedfold/fold/internal/sys/casefold"
)

func TestFoldedTokensAreThoseOfTheFoldedText(t *testing.T) {
	texts := []string{"", "Straße", "\u212A"} // the Kelvin sign folds to ASCII
	for c := range 256 {
		texts = append(texts, string([]byte{'A', byte(c), 'Z'}))
	}
	for _, text := range texts {
		dst, folded := []byte{'.'}, casefold.String(text)
		if got, want := AppendFoldedESC(dst, text), AppendESC(dst, folded); string(got) != string(want) {
			t.Errorf("ESC of %q: got %s, want %s", text, got, want)
		}
		if got, want := AppendFoldedHex(dst, text), AppendHex(dst, folded); string(got) != string(want) {
			t.Errorf("HEX of %q: got %s, want %s", text, got, want)
		}
	}
}

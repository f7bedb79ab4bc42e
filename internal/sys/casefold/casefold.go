// Package casefold maps texts that differ only in letter case to the same text, by Unicode's full case folding.
//
// It does not normalize, and has no rules for single languages. Bytes that are not valid UTF-8 stay as they are.
package casefold

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/cases"
)

// UnicodeVersion is the version of the folding tables. Another version may fold a text differently.
const UnicodeVersion = cases.UnicodeVersion

// folder has no state, unlike other Casers, so it is safe for concurrent use.
var folder = cases.Fold()

// String returns the folded form of s. It keeps no reference to s, which can therefore be on the caller's stack.
func String(s string) string {
	folded := folder.String(strings.Clone(s))
	if !strings.ContainsFunc(folded, isCherokee) {
		return folded
	}

	// Unicode folds Cherokee to upper case, but package cases swaps its two cases.
	upper := make([]byte, 0, len(folded))
	for folded != "" {
		r, n := utf8.DecodeRuneInString(folded)
		if isCherokee(r) {
			upper = utf8.AppendRune(upper, unicode.ToUpper(r))
		} else {
			upper = append(upper, folded[:n]...)
		}
		folded = folded[n:]
	}
	return string(upper)
}

func isCherokee(r rune) bool { return unicode.Is(unicode.Cherokee, r) }

// Equal reports whether a and b differ only in letter case. Unlike strings.EqualFold, it is true for "ß" and "SS".
func Equal(a, b string) bool {
	if IsASCII(a) && IsASCII(b) {
		return strings.EqualFold(a, b)
	}
	return String(a) == String(b)
}

// IsASCII reports whether s has only ASCII, so that Byte can fold it without an allocation.
func IsASCII(s string) bool {
	for i := range len(s) {
		if s[i] >= utf8.RuneSelf {
			return false
		}
	}
	return true
}

// Byte folds an ASCII character.
func Byte(c byte) byte {
	if 'A' <= c && c <= 'Z' {
		return c - 'A' + 'a'
	}
	return c
}

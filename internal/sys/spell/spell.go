// Package spell has the spellings of texts, names, bytes and times that commands and files share. Users' programs may
// link it, so it imports only the standard library.
package spell

import (
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// IsControl reports whether a terminal would act on c: a control character, a line separator, or an override of
// the text's direction.
func IsControl(c rune) bool {
	isSeparatorOrOverride := c >= '\u2028' && c <= '\u202e'
	isIsolate := c >= '\u2066' && c <= '\u2069'
	return unicode.IsControl(c) || isSeparatorOrOverride || isIsolate
}

// Escape replaces invalid UTF-8 and the control characters that are not in keep with Go escapes.
func Escape(text, keep string) string {
	var b strings.Builder
	for text != "" {
		c, n := utf8.DecodeRuneInString(text)
		isInvalid := c == utf8.RuneError && n == 1
		isUnwanted := IsControl(c) && !strings.ContainsRune(keep, c)
		if isInvalid || isUnwanted {
			b.WriteString(strings.Trim(strconv.Quote(text[:n]), `"`))
		} else {
			b.WriteString(text[:n])
		}
		text = text[n:]
	}
	return b.String()
}

// Quote returns a key or token as it is, or as a Go string literal if it has quotes, backslashes, unprintable
// characters or surrounding space.
func Quote(text string) string {
	if quoted := strconv.Quote(text); quoted != `"`+text+`"` || strings.TrimSpace(text) != text {
		return quoted
	}
	return text
}

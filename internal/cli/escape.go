package cli

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// isControl reports whether a terminal would act on c: a control character, a line separator, or an override of the text's direction.
func isControl(c rune) bool {
	return unicode.IsControl(c) || c >= '\u2028' && c <= '\u202e' || c >= '\u2066' && c <= '\u2069'
}

// Escape replaces invalid UTF-8 and the control characters that are not in keep with Go escapes.
func Escape(text, keep string) string {
	var b strings.Builder
	for text != "" {
		c, n := utf8.DecodeRuneInString(text)
		if c == utf8.RuneError && n == 1 || isControl(c) && !strings.ContainsRune(keep, c) {
			b.WriteString(strings.Trim(strconv.Quote(text[:n]), `"`))
		} else {
			b.WriteString(text[:n])
		}
		text = text[n:]
	}
	return b.String()
}

// EscapeLines is Escape that keeps tabs and newlines.
func EscapeLines(text string) string { return Escape(text, "\t\n") }

// EscapeJSON escapes the control characters that encoding/json leaves in strings. The value stays the same.
func EscapeJSON(text string) string {
	left := func(c rune) bool { return c > '~' && isControl(c) }
	if !strings.ContainsFunc(text, left) {
		return text
	}
	var b strings.Builder
	for _, c := range text {
		if left(c) {
			fmt.Fprintf(&b, `\u%04x`, c)
		} else {
			b.WriteRune(c)
		}
	}
	return b.String()
}

// Quote returns a key or token as it is, or as a Go string literal if it has quotes, backslashes, unprintable characters
// or surrounding space.
func Quote(text string) string {
	if quoted := strconv.Quote(text); quoted != `"`+text+`"` || strings.TrimSpace(text) != text {
		return quoted
	}
	return text
}

// Cell escapes text for one cell of a table.
func Cell(text string) string { return Escape(text, "") }

// Line writes a labeled row to a tabwriter, unless text is empty.
func Line(w io.Writer, label, text string) {
	if text != "" {
		fmt.Fprintf(w, "%s:\t%s\n", label, Cell(text))
	}
}

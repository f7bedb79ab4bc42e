package main

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// isControl reports whether a terminal would act on c: a control character, or an override of the text's direction.
func isControl(c rune) bool {
	return unicode.IsControl(c) || c >= '\u202a' && c <= '\u202e' || c >= '\u2066' && c <= '\u2069'
}

// escape replaces invalid UTF-8 and the control characters that are not in keep with Go escapes.
func escape(text, keep string) string {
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

func escapeLines(text string) string { return escape(text, "\t\n") }

// escapeJSON escapes the control characters that encoding/json leaves in strings. The value stays the same.
func escapeJSON(text string) string {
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

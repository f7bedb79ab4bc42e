package main

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// printable escapes what a terminal would act on, except newlines and tabs. All results and errors pass through it, since
// they may hold text from a bucket or a manifest. JSON keeps its meaning.
func printable(text string) string {
	var b strings.Builder
	for len(text) > 0 {
		r, size := utf8.DecodeRuneInString(text)
		switch {
		case r == utf8.RuneError && size == 1:
			fmt.Fprintf(&b, `\x%02x`, text[0])
		case r != '\n' && r != '\t' && unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp):
			fmt.Fprintf(&b, `\u%04x`, r)
		default:
			b.WriteRune(r)
		}
		text = text[size:]
	}
	return b.String()
}

// cell is printable for a cell of a table: it escapes newlines and tabs too.
func cell(text string) string {
	return strings.NewReplacer("\n", `\n`, "\t", `\t`).Replace(printable(text))
}

// quoted returns a key or token as it is, or as a Go string literal if it has quotes, backslashes, characters that don't
// print, or space at an end.
func quoted(text string) string {
	if q := strconv.Quote(text); q != `"`+text+`"` || strings.TrimSpace(text) != text {
		return q
	}
	return text
}

package cli

import (
	"fmt"
	"io"
	"strings"

	"github.com/typedfold/fold/internal/sys/spell"
)

// EscapeLines escapes invalid UTF-8 and all control characters except tabs and newlines.
func EscapeLines(text string) string { return spell.Escape(text, "\t\n") }

// EscapeJSON escapes the control characters that encoding/json leaves in strings. The value stays the same.
func EscapeJSON(text string) string {
	left := func(c rune) bool { return c > '~' && spell.IsControl(c) }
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

// Quote calls [spell.Quote].
func Quote(text string) string { return spell.Quote(text) }

// Cell escapes text for one cell of a table.
func Cell(text string) string { return spell.Escape(text, "") }

// Line writes a labeled row to a tabwriter, unless text is empty.
func Line(w io.Writer, label, text string) {
	if text != "" {
		fmt.Fprintf(w, "%s:\t%s\n", label, Cell(text))
	}
}

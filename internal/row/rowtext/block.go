package rowtext

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/typedfold/fold/internal/sys/spell"
)

// fitsBlock reports whether a text has several lines, and can be a literal block of YAML. A block has no escapes.
func fitsBlock(text string) bool {
	hasLines := strings.Contains(strings.TrimSuffix(text, "\n"), "\n")
	return hasLines && !mayBeTrimmed(text) && utf8.ValidString(text) && !strings.ContainsFunc(text, needsEscape)
}

// mayBeTrimmed reports whether a text has white space that many editors would remove from a block when they save.
func mayBeTrimmed(text string) bool {
	lines := text + "\n"
	return strings.Contains(lines, " \n") || strings.Contains(lines, "\t\n") || strings.HasSuffix(text, "\n\n")
}

// needsEscape reports whether a terminal would act on c, or a reader of YAML would change or refuse it.
func needsEscape(c rune) bool {
	switch c {
	case '\n', '\t':
		return false
	case '\ufeff', '\ufffe', '\uffff':
		return true
	}
	return spell.IsControl(c) || unicode.Is(unicode.Bidi_Control, c)
}

// appendBlock appends a text that fitsBlock. Its lines begin at the column indent, two to the right of its parent.
func appendBlock(b []byte, text string, indent int) []byte {
	b = append(b, '|')
	if first := strings.TrimLeft(text, "\n")[0]; first == ' ' || first == '\t' {
		b = append(b, '2') // otherwise the first line sets the indentation
	}
	if !strings.HasSuffix(text, "\n") {
		b = append(b, '-')
	}
	b = append(b, '\n')

	margin := strings.Repeat(" ", indent)
	for line := range strings.SplitSeq(strings.TrimSuffix(text, "\n"), "\n") {
		if line != "" {
			b = append(append(b, margin...), line...)
		}
		b = append(b, '\n')
	}
	return b
}

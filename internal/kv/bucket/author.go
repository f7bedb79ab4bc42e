package bucket

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// MaxAuthor limits an author label, in bytes.
const MaxAuthor = 128

// CheckAuthor returns an error unless a label can be written as it is.
func CheckAuthor(label string) error {
	switch {
	case len(label) > MaxAuthor:
		return fmt.Errorf("the author has %d bytes, and the limit is %d", len(label), MaxAuthor)
	case CleanAuthor(label) != label:
		return fmt.Errorf("the author %q must be one line of printable text, without spaces around it", label)
	}
	return nil
}

// CleanAuthor returns a label that CheckAuthor accepts. Any client can write the header, so a reader calls it too.
func CleanAuthor(label string) string {
	label = strings.Map(func(r rune) rune {
		if r == utf8.RuneError || !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, strings.TrimSpace(label))
	if len(label) > MaxAuthor {
		label = strings.TrimSpace(strings.ToValidUTF8(strings.Clone(label[:MaxAuthor]), ""))
	}
	return label
}

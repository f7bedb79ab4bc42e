package objects

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Key limits in bytes. They fit every supported store and leave room for a prefix.
const (
	MaxKey = 900
	// MaxSegment is the longest segment between slashes. It leaves room for an internal prefix in a
	// 255-byte file name.
	MaxSegment = 200
)

// Reserved prefixes the internal files of a directory store. No key segment may begin with it.
const Reserved = ".fold-"

const escaped = `\ " # % ?`

// CheckKey returns ErrBadKey, with the reason, if some store would reject key or confuse it with
// another. Segments must not be empty, "." or too long, or end in ".." before a slash. Control
// characters, \ " # % ? and "__0x" are forbidden: Go CDK escapes them for some stores, which
// changes the listing order.
func CheckKey(key string) error {
	reason := badText(key)
	for part := range strings.SplitSeq(key, "/") {
		if reason == "" {
			reason = badPart(part)
		}
	}
	if reason != "" {
		return fmt.Errorf("%w %.80q: %s", ErrBadKey, key, reason)
	}
	return nil
}

func badText(key string) string {
	switch {
	case key == "":
		return "it is empty"
	case len(key) > MaxKey:
		return fmt.Sprintf("it has %d bytes, the limit is %d", len(key), MaxKey)
	case !utf8.ValidString(key):
		return "it is not UTF-8"
	case strings.ContainsFunc(key, unicode.IsControl):
		return "it has a control character"
	case strings.ContainsAny(key, strings.ReplaceAll(escaped, " ", "")):
		return "it has one of " + escaped
	case strings.Contains(key, "../"):
		return "a segment before a slash ends in .."
	case strings.Contains(key, "__0x"):
		return "it contains the escape sequence __0x"
	}
	return ""
}

func badPart(part string) string {
	switch {
	case part == "":
		return "a segment is empty"
	case part == "." || part == "..":
		return "a segment is . or .."
	case len(part) > MaxSegment:
		return fmt.Sprintf("a segment has %d bytes, the limit is %d", len(part), MaxSegment)
	case strings.HasPrefix(part, Reserved):
		return "a segment begins with " + Reserved
	}
	return ""
}

package spell

import (
	"encoding/base64"
	"encoding/hex"
	"errors"
	"regexp"
	"strings"
)

// The prefixes that name the spelling of bytes. Base64 has no colon, so neither can be part of a value.
const (
	HexPrefix    = "hex:"
	Base64Prefix = "base64:"
)

// The lengths from which hex digits are taken for hex, although padded base64 can have that length too. Random base64
// of these lengths has only such digits about once in ten million values.
const (
	minHexInOneCase   = 12
	minHexInMixedCase = 16
)

const hexSeparators = ":- \t\r\n"

// ErrLooksLikeHex is the error of ParseBytes for hex without its prefix.
var ErrLooksLikeHex = errors.New("the value looks like hex, but bytes are read as base64")

// HexAdvice is the hint for ErrLooksLikeHex where the value may be a secret.
const HexAdvice = "put hex: before the value, as in hex:0A1B; if it is base64, put base64: before it"

var (
	errNotBytes = errors.New("expected bytes in base64, or in hex as in hex:0A1B")
	errNotHex   = errors.New("expected two hex digits for each byte, as in hex:0A1B")
	errOddHex   = errors.New("the value looks like hex with an odd number of digits; " +
		"for hex, write two digits for each byte, as in hex:0A1B; for base64, put base64: before the value")

	// groupedHex matches pairs of digits with colons, spaces or hyphens between them, and a UUID.
	groupedHex = regexp.MustCompile(`(?i)^(?:[0-9a-f]{2}(?:[:\s]+[0-9a-f]{2})+|[0-9a-f]{2}(?:-[0-9a-f]{2}){2,}|` +
		`[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})$`)
)

// ParseBytes decodes base64 in either alphabet, with or without padding, or hex after HexPrefix. Base64 that looks like
// hex needs Base64Prefix. The result is not nil, and errors do not quote the text.
func ParseBytes(text string) ([]byte, error) {
	if digits, ok := strings.CutPrefix(text, HexPrefix); ok {
		return parseHex(digits)
	}
	text, explicit := strings.CutPrefix(text, Base64Prefix)
	if !explicit && LooksLikeHex(text) {
		if _, err := parseHex(text); err != nil {
			return []byte{}, errOddHex
		}
		return []byte{}, ErrLooksLikeHex
	}
	encoding := base64.RawStdEncoding
	if strings.ContainsAny(text, "-_") {
		encoding = base64.RawURLEncoding
	}
	b, err := encoding.DecodeString(strings.TrimRight(text, "=\n"))
	if err != nil {
		return b, errNotBytes
	}
	return b, nil
}

// FormatBytes returns b in base64, in the form that ParseBytes reads.
func FormatBytes(b []byte) string {
	text := base64.StdEncoding.EncodeToString(b)
	if LooksLikeHex(text) {
		return Base64Prefix + text
	}
	return text
}

// parseHex decodes digits in either case. They may follow 0x, and have separators between the bytes.
func parseHex(text string) ([]byte, error) {
	text, _ = cut0x(strings.TrimSpace(text))
	b := []byte{}
	for group := range strings.FieldsFuncSeq(text, func(c rune) bool { return strings.ContainsRune(hexSeparators, c) }) {
		var err error
		if b, err = hex.AppendDecode(b, []byte(group)); err != nil {
			return b, errNotHex
		}
	}
	return b, nil
}

func cut0x(text string) (digits string, found bool) {
	if strings.HasPrefix(text, "0x") || strings.HasPrefix(text, "0X") {
		return text[2:], true
	}
	return text, false
}

// LooksLikeHex reports whether text is far more likely to be hex than base64.
func LooksLikeHex(text string) bool {
	digits, has0x := cut0x(strings.TrimSpace(text))
	var count, zeros int
	var lower, upper, grouped bool
	for _, c := range digits {
		switch {
		case c == '\n' || c == '\r': // both spellings may be wrapped
			continue
		case c >= '0' && c <= '9':
		case c >= 'a' && c <= 'f':
			lower = true
		case c == 'A':
			upper = true
			zeros++
		case c >= 'B' && c <= 'F':
			upper = true
		case strings.ContainsRune(hexSeparators, c):
			grouped = true
		default:
			return false
		}
		count++
	}
	switch {
	case grouped:
		return groupedHex.MatchString(digits)
	case has0x:
		return count > 0
	case 2*zeros > count: // A is the zero of base64, so this is a value such as a small number in many bytes
		return false
	case lower && upper:
		return count >= minHexInMixedCase
	}
	return count >= minHexInOneCase || count%4 == 2 // base64 of that length is printed with padding
}

// Package textin reads text and JSON that people wrote. It accepts the encodings that editors save, and returns an error
// where the standard library would silently drop or replace something.
package textin

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// BOM is the byte order mark of UTF-8.
const BOM = "\xef\xbb\xbf"

// EncodingError reports bytes that are no text. It does not quote them. Line counts from 1.
type EncodingError struct {
	Line   int
	Reason string
}

func (e *EncodingError) Error() string { return fmt.Sprintf("line %d: %s", e.Line, e.Reason) }

const (
	notUTF8  = "the text is not UTF-8; save it as UTF-8"
	notUTF16 = "the text has the byte order mark of UTF-16 but is not valid UTF-16; save it as UTF-8"
	hasNUL   = "the text has NUL bytes, like UTF-32, or UTF-16 without a byte order mark; save it as UTF-8"
)

// IsUTF16 reports whether b begins with a byte order mark of UTF-16.
func IsUTF16(b []byte) bool {
	return bytes.HasPrefix(b, []byte("\xff\xfe")) || bytes.HasPrefix(b, []byte("\xfe\xff"))
}

// NewReader returns the text of r, which is UTF-8 or has a byte order mark, as UTF-8 without the mark. The text ends
// with an *EncodingError at the first byte that is no text. The first read waits for three bytes.
func NewReader(r io.Reader) io.Reader { return transform.NewReader(r, newDecoder()) }

// Decode converts a whole text as NewReader does.
func Decode(b []byte) ([]byte, error) {
	text, _, err := transform.Bytes(newDecoder(), b)
	if err != nil {
		return nil, err
	}
	return text, nil
}

// decoder adds the errors that x/text lacks: it passes NUL, and writes U+FFFD for damaged UTF-16.
type decoder struct {
	transform.Transformer
	hasBegun bool
	// replacement is U+FFFD in the source if that is UTF-16, and unmatched counts those that have yet to be written.
	replacement []byte
	unmatched   int
	lfs, crs    int
}

func newDecoder() *decoder {
	// The validator is not BOMOverride's fallback, since that is not used after the mark of UTF-8.
	return &decoder{Transformer: transform.Chain(unicode.BOMOverride(transform.Nop), encoding.UTF8Validator)}
}

func (d *decoder) Transform(dst, src []byte, atEOF bool) (written, read int, err error) {
	written, read, err = d.Transformer.Transform(dst, src, atEOF)
	if !d.hasBegun && IsUTF16(src) {
		d.replacement = []byte{0xff, 0xfd}
		if isLittleEndian := src[0] == 0xff; isLittleEndian {
			slices.Reverse(d.replacement)
		}
	}
	d.hasBegun = d.hasBegun || read > 0
	text, reason := dst[:written], ""
	if errors.Is(err, encoding.ErrInvalidUTF8) {
		reason = notUTF8
	}
	if at := d.findDamage(src[:read], text); at >= 0 {
		text, reason = text[:at], notUTF16
	}
	if before, _, found := bytes.Cut(text, []byte{0}); found {
		text, reason = before, hasNUL
	}
	d.lfs, d.crs = d.lfs+bytes.Count(text, []byte("\n")), d.crs+bytes.Count(text, []byte("\r"))
	if reason != "" {
		err = &EncodingError{Line: 1 + cmp.Or(d.lfs, d.crs), Reason: reason}
	}
	return len(text), read, err
}

// findDamage returns the position in text of the first U+FFFD that the UTF-16 did not have, or -1.
func (d *decoder) findDamage(source, text []byte) int {
	if d.replacement == nil {
		return -1
	}
	for unit := range slices.Chunk(source, 2) {
		if bytes.Equal(unit, d.replacement) {
			d.unmatched++
		}
	}
	for at, c := range string(text) {
		if c != utf8.RuneError {
			continue
		}
		if d.unmatched--; d.unmatched < 0 {
			return at
		}
	}
	return -1
}

// WithLF returns r with LF for each line end: CRLF, also with repeated CRs, or a CR alone, which
// bufio.ScanLines does not take for one.
func WithLF(r io.Reader) io.Reader { return transform.NewReader(r, new(lineEnds)) }

// lineEnds holds CRs back until the next byte shows whether they are line ends of their own.
type lineEnds struct{ held int }

func (l *lineEnds) Reset() { l.held = 0 }

func (l *lineEnds) Transform(dst, src []byte, atEOF bool) (written, read int, err error) {
	for read < len(src) || atEOF && l.held > 0 {
		switch {
		case read < len(src) && src[read] == '\r':
			l.held, read = l.held+1, read+1
		case written == len(dst):
			return written, read, transform.ErrShortDst
		case l.held > 0 && (read == len(src) || src[read] != '\n'):
			dst[written], written, l.held = '\n', written+1, l.held-1
		default:
			dst[written], written, read, l.held = src[read], written+1, read+1, 0
		}
	}
	return written, read, nil
}

const maxFile = 16 << 20

// ReadFile reads and decodes a text file of at most 16 MiB.
func ReadFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // it was only read
	b, err := io.ReadAll(io.LimitReader(f, maxFile+1))
	if err != nil {
		return nil, err
	}
	if len(b) > maxFile {
		return nil, fmt.Errorf("%s is larger than %d MiB", path, maxFile>>20)
	}
	if b, err = Decode(b); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return b, nil
}

// ReadProto reads a proto file for the compiler, which accepts any byte in a comment. It only converts valid UTF-16.
func ReadProto(path string) ([]byte, error) {
	b, err := os.ReadFile(path)
	if err != nil || !IsUTF16(b) {
		return bytes.TrimPrefix(b, []byte(BOM)), err
	}
	if text, err := Decode(b); err == nil {
		return text, nil
	}
	return b, nil
}

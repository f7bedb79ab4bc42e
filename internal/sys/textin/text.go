// Package textin reads text and JSON that people wrote. It accepts the encodings that editors save, and returns an error
// where the standard library would silently drop or replace something.
package textin

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/transform"
)

// ErrEncoding matches input that can't be converted to UTF-8.
var ErrEncoding = errors.New("save it as UTF-8")

// BOM is the byte order mark of UTF-8.
const BOM = "\xef\xbb\xbf"

// Open consumes the byte order mark of r and returns the rest as UTF-8, with the name of the marked encoding. Input without
// a mark is returned as it is, with an empty name.
func Open(r *bufio.Reader) (text io.Reader, encoding string, err error) {
	// One byte at a time, so that a short first line of a pipe is not held back.
	consume := func(mark string) bool {
		for n := 1; n <= len(mark); n++ {
			var b []byte
			if err == nil || n <= r.Buffered() {
				var failed error
				if b, failed = r.Peek(n); failed != nil {
					err = failed
				}
			}
			if string(b) != mark[:n] {
				return false
			}
		}
		_, _ = r.Discard(len(mark)) // they are buffered
		return true
	}
	switch {
	case consume(BOM):
		return r, "UTF-8", nil
	case consume("\xff\xfe\x00\x00"), consume("\x00\x00\xfe\xff"):
		return nil, "", fmt.Errorf("the text is UTF-32; %w", ErrEncoding)
	case consume("\xff\xfe"):
		return &utf16Reader{r: r, order: binary.LittleEndian}, "UTF-16", nil
	case consume("\xfe\xff"):
		return &utf16Reader{r: r, order: binary.BigEndian}, "UTF-16", nil
	case errors.Is(err, io.EOF): // a terminal reports its end only once
		return io.LimitReader(r, int64(r.Buffered())), "", nil
	}
	return r, "", err
}

// utf16Reader converts UTF-16 to UTF-8. Unlike the decoder of x/text, it fails on damaged input instead of writing U+FFFD.
type utf16Reader struct {
	r     io.Reader
	order binary.ByteOrder
	buf   [4]byte
	rest  []byte // of the current character
}

var errUTF16 = fmt.Errorf("the text has the byte order mark of UTF-16 but is not valid UTF-16; %w", ErrEncoding)

func (u *utf16Reader) Read(b []byte) (int, error) {
	if len(u.rest) == 0 {
		c, err := u.unit()
		if err != nil {
			return 0, err
		}
		if utf16.IsSurrogate(c) {
			low, err := u.unit()
			if c = utf16.DecodeRune(c, low); err != nil || c == utf8.RuneError {
				return 0, errUTF16
			}
		}
		u.rest = utf8.AppendRune(u.buf[:0], c)
	}
	n := copy(b, u.rest)
	u.rest = u.rest[n:]
	return n, nil
}

func (u *utf16Reader) unit() (rune, error) {
	_, err := io.ReadFull(u.r, u.buf[:2])
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = errUTF16
	}
	return rune(u.order.Uint16(u.buf[:])), err
}

// WithLF returns r with LF for each line end: CRLF, also with repeated CRs, or a CR alone.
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

// Decode is Open for a whole text. The result may be b itself.
func Decode(b []byte) ([]byte, error) {
	text, encoding, err := Open(bufio.NewReaderSize(bytes.NewReader(b), 64))
	switch {
	case err != nil:
		return nil, err
	case encoding != "":
		return io.ReadAll(text)
	case bytes.IndexByte(b[:min(len(b), 2)], 0) >= 0:
		return nil, fmt.Errorf("the text has NUL bytes, like UTF-16 without a byte order mark; %w", ErrEncoding)
	}
	return b, nil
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

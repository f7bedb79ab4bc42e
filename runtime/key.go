package runtime

import (
	"errors"
	"fmt"
	"strings"
	"sync"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/keyenc"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/schema"
)

// Key is a table's key struct. AppendKey appends the NATS key; its error is a *Rejection that names the field.
type Key interface {
	comparable
	AppendKey([]byte) ([]byte, error)
}

// KeyString returns the NATS key of k, or "!(reason)" if k can't be encoded.
func KeyString[K Key](k K) string {
	buf := getKeyBuffer()
	return buf.display(k.AppendKey(buf.b))
}

// keyBuffer is pooled memory to encode a key in. Each method takes the results of AppendKey, and releases the buffer.
type keyBuffer struct{ b []byte }

var keyBuffers = sync.Pool{New: func() any { return &keyBuffer{make([]byte, 0, 128)} }}

//go:noinline
func getKeyBuffer() *keyBuffer { return keyBuffers.Get().(*keyBuffer) }

func (buf *keyBuffer) text(key []byte, err error) (string, error) {
	defer keyBuffers.Put(buf)
	buf.b = key[:0]
	return string(key), err
}

func (buf *keyBuffer) display(key []byte, err error) string {
	text, err := buf.text(key, err)
	if err != nil {
		return invalidKey(err)
	}
	return text
}

// invalidKey returns the text of a key that can't be encoded. No key begins with it.
func invalidKey(err error) string { return "!(" + err.Error() + ")" }

// invalidPrefix returns a prefix whose reads fail with err. Its text is one that a scope refuses. An empty text would
// select the whole bucket there.
func invalidPrefix(err error) rawPrefix { return rawPrefix{text: invalidKey(err), err: err} }

func (buf *keyBuffer) prefix(key []byte, err error, tokens int) rawPrefix {
	isAll := tokens == 0
	if isAll {
		key, err = key[:0], nil
	}
	for i, c := range key {
		if c != '.' {
			continue
		}
		if tokens--; tokens == 0 {
			key, err = key[:i+1], nil
			break
		}
	}
	text, err := buf.text(key, err)
	if err != nil {
		return invalidPrefix(err)
	}
	return rawPrefix{text: text, isAll: isAll}
}

// under returns the prefix of the keys that continue key, whose tail is parent.
func (buf *keyBuffer) under(key []byte, err error, kind schema.Match, field, parent, separator string) rawPrefix {
	text, err := buf.text(append(key, '.'), err)
	if err != nil {
		return invalidPrefix(err)
	}
	if err := rowcodec.CheckParent(kind, parent, separator); err != nil {
		return invalidPrefix(&Rejection{Code: KeySegment, Field: field, Err: err})
	}
	return rawPrefix{text: text}
}

// AppendESC appends a string or bytes in ESC.
func AppendESC(dst []byte, s string) []byte { return keyenc.AppendESC(dst, s) }

// AppendInt appends an integer or an enum's number in INT.
func AppendInt[T keyenc.Integer](dst []byte, v T) []byte { return keyenc.AppendInt(dst, v) }

// AppendHex appends bytes in HEX.
func AppendHex(dst []byte, s string) []byte { return keyenc.AppendHex(dst, s) }

// AppendFoldedESC is AppendESC for a string in an index that ignores letter case.
func AppendFoldedESC(dst []byte, s string) []byte { return keyenc.AppendFoldedESC(dst, s) }

// AppendFoldedHex is AppendHex for a string in an index that ignores letter case.
func AppendFoldedHex(dst []byte, s string) []byte { return keyenc.AppendFoldedHex(dst, s) }

// AppendBytesHex is AppendHex for a slice, which it does not copy.
func AppendBytesHex(dst, b []byte) []byte { return keyenc.AppendHex(dst, rowcodec.AsString(b)) }

// AppendBytesESC is AppendESC for a slice, which it does not copy.
func AppendBytesESC(dst, b []byte) []byte { return keyenc.AppendESC(dst, rowcodec.AsString(b)) }

// AppendHexInt appends an integer in HEX of fixed width.
func AppendHexInt[T keyenc.FixedInteger](dst []byte, v T) []byte { return keyenc.AppendHexInt(dst, v) }

// AppendBool appends 0 or 1.
func AppendBool(dst []byte, v bool) []byte { return keyenc.AppendBool(dst, v) }

// AppendDecimal appends an integer or an enum's number in plain decimal.
func AppendDecimal[T keyenc.Integer](dst []byte, v T) []byte { return keyenc.AppendDecimal(dst, v) }

// AppendTime appends an instant. It returns a KEY_SEGMENT *Rejection if Nanos is outside 0..999999999.
func AppendTime(dst []byte, field string, t Time) ([]byte, error) {
	out, err := keyenc.AppendTime(dst, t.Seconds, t.Nanos)
	return appended(dst, out, field, err)
}

// AppendSpan appends a duration. It returns a KEY_SEGMENT *Rejection if Nanos is outside 0..999999999.
func AppendSpan(dst []byte, field string, s Span) ([]byte, error) {
	out, err := keyenc.AppendTime(dst, s.Seconds, s.Nanos)
	return appended(dst, out, field, err)
}

// EnumValue is a generated Go enum.
type EnumValue interface {
	~int32
	protoreflect.Enum
}

// appended returns out, or dst and a rejection if the encoder failed.
func appended(dst, out []byte, field string, err error) ([]byte, error) {
	if err != nil {
		return dst, &Rejection{Code: KeySegment, Field: field, Err: err}
	}
	return out, nil
}

// KeyReader parses a key token by token. It is for generated code. A method that fails returns a zero value, and End
// returns the error. A pattern mismatch takes precedence over an invalid token, since such a key belongs to another table.
// Strings without escapes alias the key.
type KeyReader struct {
	key   string
	rest  string
	ended bool // no token is left
	rej   *Rejection
}

// ReadKey returns a reader positioned after the given leading literals.
func ReadKey(key string, literals ...string) KeyReader {
	r := KeyReader{key: key, rest: key, ended: key == ""}
	for _, token := range literals {
		r.Lit(token)
	}
	return r
}

// Lit consumes a token that must equal the literal, and returns r.
func (r *KeyReader) Lit(token string) *KeyReader {
	if got, ok := r.next(); ok && got != token {
		r.noPattern("token %q, want %q", got, token)
	}
	return r
}

// ESC reads a string.
func (r *KeyReader) ESC(field string) string {
	token, ok := r.next()
	if !ok {
		return ""
	}
	v, err := keyenc.ParseESC(token)
	if err != nil {
		r.fail(field, err)
	}
	return v
}

// Verbatim reads a string.
func (r *KeyReader) Verbatim(field string) string {
	token, ok := r.next()
	if !ok {
		return ""
	}
	v, err := keyenc.ParseVerbatim(token)
	if err != nil {
		r.fail(field, err)
	}
	return v
}

// Hex reads bytes.
func (r *KeyReader) Hex(field string) string {
	token, ok := r.next()
	if !ok {
		return ""
	}
	v, err := keyenc.ParseHex(token)
	if err != nil {
		r.fail(field, err)
	}
	return v
}

// Bool reads 0 or 1.
func (r *KeyReader) Bool(field string) bool {
	token, ok := r.next()
	if !ok {
		return false
	}
	v, err := keyenc.ParseBool(token)
	if err != nil {
		r.fail(field, err)
	}
	return v
}

// UUID reads a UUID.
func (r *KeyReader) UUID(field string) (id [16]byte) {
	token, ok := r.next()
	if !ok {
		return id
	}
	id, err := keyenc.ParseUUID(token)
	if err != nil {
		r.fail(field, err)
	}
	return id
}

// Time reads an instant.
func (r *KeyReader) Time(field string) Time {
	seconds, nanos := r.seconds(field)
	return Time{Seconds: seconds, Nanos: nanos}
}

// Span reads a duration.
func (r *KeyReader) Span(field string) Span {
	seconds, nanos := r.seconds(field)
	return Span{Seconds: seconds, Nanos: nanos}
}

func (r *KeyReader) seconds(field string) (int64, int32) {
	token, ok := r.next()
	if !ok {
		return 0, 0
	}
	seconds, nanos, err := keyenc.ParseTime(token)
	if err != nil {
		r.fail(field, err)
	}
	return seconds, nanos
}

// Tail reads all tokens that are left, one or more.
func (r *KeyReader) Tail(field string) string { return r.tail(field, keyenc.ParseTail) }

// VerbatimTail reads all tokens that are left, with their dots.
func (r *KeyReader) VerbatimTail(field string) string { return r.tail(field, keyenc.ParseVerbatimTail) }

func (r *KeyReader) tail(field string, parse func(string) (string, error)) string {
	if r.ended {
		r.tooFew()
		return ""
	}
	v, err := parse(r.rest)
	r.rest, r.ended = "", true
	if err != nil {
		r.fail(field, err)
	}
	return v
}

// ReadInt reads an integer or an enum's number in INT.
func ReadInt[T keyenc.Integer](r *KeyReader, field string) T {
	token, ok := r.next()
	if !ok {
		return 0
	}
	v, err := keyenc.ParseInt[T](token)
	if err != nil {
		r.fail(field, err)
	}
	return v
}

// ReadHexInt reads an integer in HEX of fixed width.
func ReadHexInt[T keyenc.FixedInteger](r *KeyReader, field string) T {
	token, ok := r.next()
	if !ok {
		return 0
	}
	v, err := keyenc.ParseHexInt[T](token)
	if err != nil {
		r.fail(field, err)
	}
	return v
}

// ReadDecimal reads an integer or an enum's number in plain decimal.
func ReadDecimal[T keyenc.Integer](r *KeyReader, field string) T {
	token, ok := r.next()
	if !ok {
		return 0
	}
	v, err := keyenc.ParseDecimal[T](token)
	if err != nil {
		r.fail(field, err)
	}
	return v
}

// ReadEnumName reads the name of an enum's value.
func ReadEnumName[E EnumValue](r *KeyReader, field string) (v E) {
	token, ok := r.next()
	if !ok {
		return v
	}
	n, err := keyenc.ParseEnumName(v.Descriptor(), token)
	if err != nil {
		r.fail(field, err)
	}
	return E(n)
}

// End returns nil if the whole key was parsed. Otherwise it returns a *Rejection without table or revision, and the values
// read must not be used.
func (r *KeyReader) End() error {
	if !r.ended {
		r.noPattern("tokens %q after the pattern's end", r.rest)
	}
	if r.rej != nil {
		return r.rej
	}
	return nil
}

func (r *KeyReader) endWith(literals []string) error {
	for _, token := range literals {
		r.Lit(token)
	}
	return r.End()
}

func (r *KeyReader) next() (string, bool) {
	if r.ended {
		r.tooFew()
		return "", false
	}
	i := strings.IndexByte(r.rest, '.')
	if i < 0 {
		token := r.rest
		r.rest, r.ended = "", true
		return token, true
	}
	token := r.rest[:i]
	r.rest = r.rest[i+1:]
	return token, true
}

func (r *KeyReader) tooFew() { r.noPattern("too few tokens") }

// noPattern records a pattern mismatch and stops reading.
func (r *KeyReader) noPattern(format string, args ...any) {
	r.rest, r.ended = "", true
	if r.rej == nil || r.rej.Code != KeyNoPattern {
		r.rej = &Rejection{Code: KeyNoPattern, Key: r.key, Err: fmt.Errorf(format, args...)}
	}
}

// fail records an invalid token, unless there is an error already.
func (r *KeyReader) fail(field string, err error) {
	if r.rej != nil {
		return
	}
	code := KeySegment
	if errors.Is(err, keyenc.ErrNotCanonical) {
		code = KeyNotCanonical
	}
	r.rej = &Rejection{Code: code, Key: r.key, Field: field, Err: err}
}

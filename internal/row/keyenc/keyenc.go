// Package keyenc encodes values as single NATS tokens. Every value has exactly one token, and
// decoders reject any token that the encoder would not produce. With ordered encodings, keys sort
// like their value tuples when '.' is treated as 0x00. It is not for applications, which use the
// generated key types.
//
// Encoders append to dst and cannot fail unless documented. Decoder errors are of type *TokenError.
// A decoded string without escapes aliases the token. All functions are pure and safe for concurrent use.
package keyenc

import (
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// Encoding is how a value becomes a token. The numbers are those of fold.v1.Encoding.
type Encoding uint8

const (
	EncESC      Encoding = iota + 1 // any string, escaped; ordered
	EncVerbatim                     // a string of token characters as it is; ordered
	EncInt                          // an integer or an enum's number; ordered
	EncDecimal                      // an integer in plain decimal; not ordered
	EncHex                          // bytes, or an integer in fixed width; ordered
	EncBool                         // 0 or 1; ordered
	EncUUID                         // 36 lower-case characters; ordered
	EncTime                         // seconds and nanoseconds; ordered
	EncEnumName                     // an enum value's name; not ordered
)

var encodingNames = [...]string{
	EncESC: "ESC", EncVerbatim: "VERBATIM", EncInt: "INT", EncDecimal: "DECIMAL", EncHex: "HEX", EncBool: "BOOL",
	EncUUID: "UUID", EncTime: "TIME", EncEnumName: "ENUM_NAME",
}

// String returns the fold.v1.Encoding name without its prefix.
func (e Encoding) String() string {
	if e == 0 || int(e) >= len(encodingNames) {
		return fmt.Sprintf("ENCODING(%d)", uint8(e))
	}
	return encodingNames[e]
}

// EncodingNamed is the inverse of Encoding.String. It returns false for an unknown name.
func EncodingNamed(name string) (Encoding, bool) {
	i := slices.Index(encodingNames[:], name)
	return Encoding(max(i, 0)), i > 0
}

// Ordered reports whether tokens sort in the order of their values.
func (e Encoding) Ordered() bool { return e != EncDecimal && e != EncEnumName }

// Kind is the type of a key variable. The first ten numbers are those of fold.v1.KeyType.
type Kind uint8

const (
	KindString    Kind = iota + 1
	KindBytes          // held in a Go string
	KindBool           //
	KindInt32          // also sint32 and sfixed32
	KindInt64          // also sint64 and sfixed64
	KindUint32         // also fixed32
	KindUint64         // also fixed64
	KindUUID           // 16 bytes
	KindTimestamp      //
	KindDuration       //
	KindEnum           // any int32, named or not
	KindTail           // one token of a tail: a string without '/'
)

var kindNames = [...]string{
	KindString: "string", KindBytes: "bytes", KindBool: "bool", KindInt32: "int32", KindInt64: "int64",
	KindUint32: "uint32", KindUint64: "uint64", KindUUID: "uuid", KindTimestamp: "timestamp",
	KindDuration: "duration", KindEnum: "enum", KindTail: "tail",
}

func (k Kind) String() string {
	if k == 0 || int(k) >= len(kindNames) {
		return fmt.Sprintf("kind(%d)", uint8(k))
	}
	return kindNames[k]
}

// KindNamed is the inverse of Kind.String. It returns false for an unknown name.
func KindNamed(name string) (Kind, bool) {
	i := slices.Index(kindNames[:], name)
	return Kind(max(i, 0)), i > 0
}

// Default returns k's default encoding, or 0 if k is invalid.
func (k Kind) Default() Encoding {
	switch k {
	case KindString, KindTail:
		return EncESC
	case KindBytes:
		return EncHex
	case KindBool:
		return EncBool
	case KindInt32, KindInt64, KindUint32, KindUint64, KindEnum:
		return EncInt
	case KindUUID:
		return EncUUID
	case KindTimestamp, KindDuration:
		return EncTime
	}
	return 0
}

// Natural returns k's default encoding under KEYS_NATURAL, or 0 if k is invalid.
func (k Kind) Natural() Encoding {
	switch {
	case k == KindString || k == KindTail:
		return EncVerbatim
	case k == KindEnum:
		return EncEnumName
	case k.integer():
		return EncDecimal
	}
	return k.Default()
}

// Fits reports whether e can be used for kind k.
func (e Encoding) Fits(k Kind) bool {
	switch e {
	case EncESC:
		return k == KindString || k == KindBytes || k == KindTail
	case EncVerbatim:
		return k == KindString || k == KindBytes
	case EncInt, EncDecimal:
		return k.integer()
	case EncHex:
		return k == KindBytes || k == KindString || k.integer()
	case EncEnumName:
		return k == KindEnum
	case EncBool, EncUUID, EncTime:
		return e == k.Default()
	}
	return false
}

func (k Kind) integer() bool { return k >= KindInt32 && k <= KindUint64 || k == KindEnum }

// A *TokenError matches exactly one of these.
var (
	// ErrForm means that the token is malformed or its value is invalid for the type.
	ErrForm = errors.New("not in the encoding's form")
	// ErrNotCanonical means that the token is readable, but its value is encoded differently.
	ErrNotCanonical = errors.New("not canonical")
)

// TokenError reports an invalid token, or a value that cannot be encoded (VERBATIM, UUID, TIME).
type TokenError struct {
	Enc          Encoding
	Token        string
	NotCanonical bool // else the form is wrong
	Reason       string
}

func (e *TokenError) Error() string {
	what := "not"
	if e.NotCanonical {
		what = "not canonical"
	}
	return fmt.Sprintf("token %q: %s %v: %s", e.Token, what, e.Enc, e.Reason)
}

func (e *TokenError) Is(target error) bool {
	if e.NotCanonical {
		return target == ErrNotCanonical
	}
	return target == ErrForm
}

func formErr(e Encoding, token, reason string) error {
	return &TokenError{Enc: e, Token: token, Reason: reason}
}

func canonErr(e Encoding, token, reason string) error {
	return &TokenError{Enc: e, Token: token, NotCanonical: true, Reason: reason}
}

// AppendEnumName appends the name of an enum value. It returns an error if n has no name.
func AppendEnumName(dst []byte, e protoreflect.EnumDescriptor, n protoreflect.EnumNumber) ([]byte, error) {
	v := e.Values().ByNumber(n)
	if v == nil {
		return dst, formErr(EncEnumName, fmt.Sprint(n), fmt.Sprintf("%s has no value of this number", e.FullName()))
	}
	return append(dst, v.Name()...), nil
}

// ParseEnumName parses the name of an enum value. An alias is not canonical.
func ParseEnumName(e protoreflect.EnumDescriptor, token string) (protoreflect.EnumNumber, error) {
	v := e.Values().ByName(protoreflect.Name(token))
	if v == nil {
		return 0, formErr(EncEnumName, token, fmt.Sprintf("%s has no value of this name", e.FullName()))
	}
	if first := e.Values().ByNumber(v.Number()); first.Name() != v.Name() {
		return 0, canonErr(EncEnumName, token, fmt.Sprintf("value %d is written %s", v.Number(), first.Name()))
	}
	return v.Number(), nil
}

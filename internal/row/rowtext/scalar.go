package rowtext

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/sys/spell"
)

var (
	errNotScalar   = errors.New("expected a single value")
	errLeadingZero = errors.New("a leading zero can mean octal; remove it")
)

// parseScalar returns the value of a field that is not a message. The field's type decides what a plain scalar means, so
// no, 010 and 1.10 are text in a string field. Errors do not quote the value.
func parseScalar(n *node, fd protoreflect.FieldDescriptor) (protoreflect.Value, error) {
	k := fd.Kind()
	switch {
	case n.kind == null && holdsNull(fd):
		return protoreflect.ValueOfEnum(0), nil
	case !n.scalar():
		return protoreflect.Value{}, errNotScalar
	case n.kind == literal && (k == protoreflect.StringKind || k == protoreflect.BytesKind):
		return protoreflect.Value{}, errors.New("expected text in double quotes")
	}
	switch k {
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(n.text), nil
	case protoreflect.BytesKind:
		b, err := parseBytes(n.text)
		return protoreflect.ValueOfBytes(b), err
	case protoreflect.BoolKind:
		b, err := parseBool(n.text)
		return protoreflect.ValueOfBool(b), err
	case protoreflect.EnumKind:
		e, err := parseEnum(n.text, fd.Enum())
		return protoreflect.ValueOfEnum(e), err
	case protoreflect.FloatKind:
		f, err := parseFloat(n.text, 32)
		return protoreflect.ValueOfFloat32(float32(f)), err
	case protoreflect.DoubleKind:
		f, err := parseFloat(n.text, 64)
		return protoreflect.ValueOfFloat64(f), err
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		u, err := parseWhole(n.text, strconv.ParseUint, 0, math.MaxUint32)
		return protoreflect.ValueOfUint32(uint32(u)), err
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		u, err := parseWhole(n.text, strconv.ParseUint, 0, math.MaxUint64)
		return protoreflect.ValueOfUint64(u), err
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind:
		i, err := parseWhole(n.text, strconv.ParseInt, math.MinInt32, math.MaxInt32)
		return protoreflect.ValueOfInt32(int32(i)), err
	}
	i, err := parseWhole(n.text, strconv.ParseInt, math.MinInt64, math.MaxInt64)
	return protoreflect.ValueOfInt64(i), err
}

// parseWhole parses an integer. It refuses an exponent, since a tool that prints one has usually rounded the number.
func parseWhole[T int64 | uint64](text string, parse func(string, int, int) (T, error), low, high T) (T, error) {
	if digits := strings.TrimLeft(text, "+-"); len(digits) > 1 && digits[0] == '0' && (isDigits(digits[1:2]) || digits[1] == '_') {
		return 0, errLeadingZero
	}
	n, err := parse(strings.TrimSuffix(strings.TrimPrefix(text, "+"), ".0"), 0, 64)
	if err != nil || n < low || n > high {
		return 0, fmt.Errorf("expected a whole number from %d to %d", low, high)
	}
	return n, nil
}

func parseFloat(text string, bits int) (float64, error) {
	switch strings.ToLower(text) {
	case ".inf", "+.inf", "-.inf", ".nan":
		text = strings.Replace(text, ".", "", 1)
	}
	f, err := strconv.ParseFloat(text, bits)
	if err != nil {
		return 0, fmt.Errorf("expected a number such as 1.5, which fits %d bits", bits)
	}
	return f, nil
}

func parseBool(text string) (bool, error) {
	switch strings.ToLower(text) {
	case "true", "yes", "on":
		return true, nil
	case "false", "no", "off":
		return false, nil
	}
	return false, errors.New("expected true or false")
}

// parseBytes is spell.ParseBytes, with the advice that a mistake needs.
func parseBytes(text string) ([]byte, error) {
	b, err := spell.ParseBytes(text)
	if errors.Is(err, spell.ErrLooksLikeHex) {
		err = fmt.Errorf("%w; %s", err, spell.HexAdvice)
	}
	return b, err
}

func parseEnum(text string, ed protoreflect.EnumDescriptor) (protoreflect.EnumNumber, error) {
	if v := ed.Values().ByName(protoreflect.Name(text)); v != nil {
		return v.Number(), nil
	}
	i, err := parseWhole(text, strconv.ParseInt, math.MinInt32, math.MaxInt32)
	number := protoreflect.EnumNumber(i)
	if err != nil || ed.IsClosed() && ed.Values().ByNumber(number) == nil {
		return 0, fmt.Errorf("%s has no such value; %v", ed.Name(), choices[protoreflect.EnumValueDescriptor]{text, ed.Values()})
	}
	return number, nil
}

// inSeconds converts a duration such as 2h30m to protobuf's form. It returns other values as they are.
func inSeconds(n *node) *node {
	d, err := time.ParseDuration(n.text)
	if err != nil || d < 0 || !strings.ContainsAny(n.text, "hmunµ") {
		return n
	}
	return &node{kind: quoted, line: n.line, text: fmt.Sprintf("%d.%09ds", int64(d/time.Second), int64(d%time.Second))}
}

// jsonSpelling returns JSON's spelling of a boolean or a fraction that every version of YAML reads alike, and other text as it is.
func jsonSpelling(text string) string {
	switch text {
	case "True", "TRUE", "False", "FALSE":
		return strings.ToLower(text)
	}
	if strings.HasPrefix(text, ".") || strings.HasPrefix(text, "-.") {
		return strings.Replace(text, ".", "0.", 1)
	}
	return text
}

func parseTTL(text string) (time.Duration, error) {
	if text == ttlNever {
		return bulk.TTLNever, nil
	}
	ttl, err := time.ParseDuration(text)
	if err != nil || ttl < 0 || ttl%time.Second != 0 {
		return ttl, errors.New("expected whole seconds, such as 90s or 2h, or 0 for no TTL")
	}
	return ttl, nil
}

package rowcodec

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/keyenc"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/row/wire"
	"github.com/typedfold/fold/runtime/kv"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// Scratch is one goroutine's working memory for wire checks.
type Scratch struct {
	fields []wire.Field
	token  []byte
}

// Read checks value and returns the fields at the checker's paths, which are valid until the next call.
func (s *Scratch) Read(checker *wire.Checker, value []byte) ([]wire.Field, bool) {
	n := checker.Keys()
	s.fields = slices.Grow(s.fields[:0], n)[:n]
	return s.fields, checker.Check(value, s.fields) == nil
}

// Release drops the references to the value that was read last.
func (s *Scratch) Release() { clear(s.fields[:cap(s.fields)]) }

// Passes reports whether a put is valid, as far as that shows without decoding it. After false the caller has to decode
// the value to find out. The key must match the table's pattern; validKey reports whether it can be parsed.
func (c *Table) Passes(u *kv.Update, s *Scratch, validKey func(string) bool) bool {
	switch {
	case c.CheckSize(u.Value) != nil || !c.checkValue(u, s):
		return false
	case c.Fills() && (c.hexText || strings.IndexByte(u.Key, 'z') >= 0):
		return false // non-ASCII bytes, which begin with 'z' in ESC, may be invalid UTF-8
	case !c.Fills() && !c.Schema.KeyOnly() && !c.spelled:
		return true // checkWire has compared every token with its field
	}
	return validKey(u.Key)
}

// checkValue reports whether the value is well-formed and agrees with the key. It returns false for JSON.
func (c *Table) checkValue(u *kv.Update, s *Scratch) bool {
	switch codec, _ := c.codecs.chosen(u.ContentType); codec {
	case foldv1.Codec_CODEC_PROTO:
		return c.checker != nil && c.checkWire(u, s)
	case foldv1.Codec_CODEC_RAW: // a RAW value holds no key field
		return c.codecs.isRaw(u.Value)
	}
	return false
}

func (c *Table) checkWire(u *kv.Update, s *Scratch) bool {
	if _, ok := s.Read(c.checker, u.Value); !ok {
		return false
	}
	if c.Fills() {
		return true
	}
	rest := u.Key
	for i := range c.Schema.Pattern {
		tok := &c.Schema.Pattern[i]
		token := rest
		if dot := strings.IndexByte(rest, '.'); dot >= 0 && (tok.Var < 0 || !c.Schema.Vars[tok.Var].Tail) {
			token, rest = rest[:dot], rest[dot+1:]
		}
		if tok.Var < 0 {
			continue // Matches has compared the literals
		}
		v := &c.Schema.Vars[tok.Var]
		if v.KeyOnly() {
			continue
		}
		slots := &c.slots[tok.Var]
		f := &s.fields[slots.Own]
		if v.Presence && !f.Present {
			return false
		}
		var ok bool
		if s.token, ok = appendField(s.token[:0], v, f, slots, s.fields); !ok || string(s.token) != token {
			return false
		}
	}
	return true
}

// Slots are the positions of a field among those that a wire checker reads. A Timestamp or Duration has all three.
type Slots struct{ Own, Seconds, Nanos int }

// Paths are the distinct field paths that a wire checker reads.
type Paths [][]protoreflect.FieldDescriptor

func (p *Paths) addAll(vars []schema.Var) []Slots {
	all := make([]Slots, len(vars))
	for i := range vars {
		if v := &vars[i]; !v.KeyOnly() {
			all[i] = p.AddField(v.Path, v.Enc)
		}
	}
	return all
}

// AddField adds the paths that are needed to encode a field with enc.
func (p *Paths) AddField(path []protoreflect.FieldDescriptor, enc keyenc.Encoding) Slots {
	s := Slots{Own: p.Add(path)}
	if enc == keyenc.EncTime {
		fields := path[len(path)-1].Message().Fields()
		s.Seconds = p.Add(append(slices.Clone(path), fields.ByNumber(1)))
		s.Nanos = p.Add(append(slices.Clone(path), fields.ByNumber(2)))
	}
	return s
}

// Add adds a path if it is new, and returns its position.
func (p *Paths) Add(path []protoreflect.FieldDescriptor) int {
	if i := slices.IndexFunc(*p, func(have []protoreflect.FieldDescriptor) bool { return slices.Equal(have, path) }); i >= 0 {
		return i
	}
	*p = append(*p, path)
	return len(*p) - 1
}

// appendField appends the token of wire field f as variable v, or returns false if it has none.
func appendField(dst []byte, v *schema.Var, f *wire.Field, slots *Slots, fields []wire.Field) ([]byte, bool) {
	if v.Tail && v.Enc == keyenc.EncVerbatim {
		out, err := keyenc.AppendVerbatimTail(dst, AsString(f.Bytes))
		return out, err == nil
	}
	if v.Tail {
		return keyenc.AppendTail(dst, AsString(f.Bytes)), true
	}
	switch v.Enc {
	case keyenc.EncESC:
		return keyenc.AppendESC(dst, AsString(f.Bytes)), true
	case keyenc.EncVerbatim:
		out, err := keyenc.AppendVerbatim(dst, AsString(f.Bytes))
		return out, err == nil
	case keyenc.EncBool:
		return keyenc.AppendBool(dst, f.Num != 0), true
	case keyenc.EncInt:
		if f.Class == wire.ClassUint {
			return keyenc.AppendInt(dst, f.Num), true
		}
		return keyenc.AppendInt(dst, f.Int()), true
	case keyenc.EncDecimal:
		if f.Class == wire.ClassUint {
			return keyenc.AppendDecimal(dst, f.Num), true
		}
		return keyenc.AppendDecimal(dst, f.Int()), true
	case keyenc.EncHex:
		if v.Kind == keyenc.KindBytes || v.Kind == keyenc.KindString {
			return keyenc.AppendHex(dst, AsString(f.Bytes)), true
		}
		return appendHexField(dst, v.Kind, f)
	case keyenc.EncUUID:
		return appendUUIDField(dst, f)
	case keyenc.EncTime:
		return AppendTime(dst, v.Kind, fields[slots.Seconds].Int(), int32(fields[slots.Nanos].Int()))
	case keyenc.EncEnumName:
		out, err := keyenc.AppendEnumName(dst, v.Field().Enum(), protoreflect.EnumNumber(f.Int()))
		return out, err == nil
	}
	return dst, false
}

func appendHexField(dst []byte, k keyenc.Kind, f *wire.Field) ([]byte, bool) {
	switch k {
	case keyenc.KindInt32, keyenc.KindEnum:
		return keyenc.AppendHexInt(dst, int32(f.Int())), true
	case keyenc.KindInt64:
		return keyenc.AppendHexInt(dst, f.Int()), true
	case keyenc.KindUint32:
		return keyenc.AppendHexInt(dst, uint32(f.Num)), true
	case keyenc.KindUint64:
		return keyenc.AppendHexInt(dst, f.Num), true
	}
	return dst, false
}

func appendUUIDField(dst []byte, f *wire.Field) ([]byte, bool) {
	if f.Class == wire.ClassBytes {
		if len(f.Bytes) != len([16]byte{}) {
			return dst, false
		}
		return keyenc.AppendUUID(dst, [16]byte(f.Bytes)), true
	}
	_, err := keyenc.ParseUUID(AsString(f.Bytes))
	return append(dst, f.Bytes...), err == nil
}

// AppendTime appends the token of a Timestamp or Duration, or returns false if it is invalid.
func AppendTime(dst []byte, k keyenc.Kind, seconds int64, nanos int32) ([]byte, bool) {
	if k == keyenc.KindDuration {
		var ok bool
		if seconds, nanos, ok = FloorSpan(seconds, nanos); !ok {
			return dst, false
		}
	}
	out, err := keyenc.AppendTime(dst, seconds, nanos)
	return out, err == nil
}

// FloorSpan converts a Duration to the key's form, whose nanoseconds are never negative. It returns false if it is invalid.
func FloorSpan(seconds int64, nanos int32) (int64, int32, bool) {
	if seconds > 0 && nanos < 0 || seconds < 0 && nanos > 0 {
		return 0, 0, false
	}
	return keyenc.FloorTime(seconds, nanos)
}

// SignedSpan is the inverse of FloorSpan.
func SignedSpan(seconds int64, nanos int32) (int64, int32) {
	if seconds < 0 && nanos > 0 {
		return seconds + 1, nanos - int32(time.Second)
	}
	return seconds, nanos
}

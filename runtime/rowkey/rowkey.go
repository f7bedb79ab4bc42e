// Package rowkey builds the keys of a table from its schema, as its generated code would. It is for this module.
package rowkey

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/typedfold/fold/internal/row/keyenc"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/runtime"
)

// Format returns the key with these values. If they are only the first ones, it returns the prefix of such keys.
func Format(t *schema.Table, values []any) (string, error) {
	w := runtime.WriteKey(make([]byte, 0, 96), "")
	for _, token := range t.Pattern {
		if token.Var >= len(values) {
			w = w.Lit("")
			break
		}
		if token.Var < 0 {
			w = w.Lit(token.Literal)
		} else {
			w = WriteVar(w, &t.Vars[token.Var], values[token.Var])
		}
	}
	key, err := w.EndBare(0)
	return string(key), err
}

// WriteVar appends the token of one variable.
func WriteVar(w runtime.KeyWriter, v *schema.Var, value any) runtime.KeyWriter {
	switch x := value.(type) {
	case bool:
		return w.Bool(x)
	case [16]byte:
		return w.UUID(x)
	case runtime.Time:
		return w.Time(v.Name, x)
	case runtime.Span:
		return w.Span(v.Name, x)
	case int32:
		return writeInteger(w, v, x)
	case int64:
		return writeInteger(w, v, x)
	case uint32:
		return writeInteger(w, v, x)
	case uint64:
		return writeInteger(w, v, x)
	case protoreflect.Enum:
		if v.Enc == keyenc.EncEnumName {
			return w.EnumName(v.Name, x.Descriptor(), x.Number())
		}
		return writeInteger(w, v, x.Number())
	}
	text := rowcodec.Canonical(v.Spelling, value.(string))
	switch {
	case v.Tail && v.Enc == keyenc.EncVerbatim:
		return w.VerbatimTail(v.Name, text)
	case v.Tail:
		return w.Tail(text)
	case v.Enc == keyenc.EncVerbatim:
		return w.Verbatim(v.Name, text)
	case v.Enc == keyenc.EncHex:
		return w.Hex(text)
	default:
		return w.ESC(text)
	}
}

func writeInteger[T keyenc.FixedInteger](w runtime.KeyWriter, v *schema.Var, n T) runtime.KeyWriter {
	switch v.Enc {
	case keyenc.EncHex:
		return w.Lit(string(keyenc.AppendHexInt(nil, n)))
	case keyenc.EncDecimal:
		return w.Lit(string(keyenc.AppendDecimal(nil, n)))
	}
	return w.Lit(string(keyenc.AppendInt(nil, n)))
}

// EnumOf returns the value of an enum variable.
func EnumOf(v *schema.Var, n protoreflect.EnumNumber) protoreflect.Enum {
	return dynamicpb.NewEnumType(v.Field().Enum()).New(n)
}

// Of returns the key of m. values has the key-only variables, and receives the others.
func Of(t *schema.Table, m proto.Message, values []any) (string, error) {
	var required []string // the key fields that can be unset
	for i := range t.Vars {
		if v := &t.Vars[i]; v.Presence {
			required = append(required, v.Name)
		}
	}
	f := runtime.RequiredFields(m, required...)
	for i := range t.Vars {
		if v := &t.Vars[i]; !v.KeyOnly() {
			values[i] = fieldVar(&f, v, m.ProtoReflect())
		}
	}
	if err := f.Err(); err != nil {
		return "", err
	}
	return Format(t, values)
}

func fieldVar(f *runtime.KeyFields, v *schema.Var, m protoreflect.Message) any {
	for _, fd := range v.Path[:len(v.Path)-1] {
		m = m.Get(fd).Message()
	}
	value := m.Get(v.Field())
	switch v.Kind {
	case keyenc.KindBytes:
		return string(value.Bytes())
	case keyenc.KindEnum:
		return EnumOf(v, value.Enum())
	case keyenc.KindUUID:
		if v.Field().Kind() == protoreflect.BytesKind {
			return f.UUIDBytes(v.Name, value.Bytes())
		}
		return f.UUID(v.Name, value.String())
	case keyenc.KindTimestamp:
		seconds, nanos := secondsOf(value.Message())
		return f.Time(v.Name, &timestamppb.Timestamp{Seconds: seconds, Nanos: nanos})
	case keyenc.KindDuration:
		seconds, nanos := secondsOf(value.Message())
		return f.Span(v.Name, &durationpb.Duration{Seconds: seconds, Nanos: nanos})
	}
	return value.Interface()
}

func secondsOf(m protoreflect.Message) (seconds int64, nanos int32) {
	fields := m.Descriptor().Fields()
	return m.Get(fields.ByNumber(1)).Int(), int32(m.Get(fields.ByNumber(2)).Int())
}

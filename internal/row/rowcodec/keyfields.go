package rowcodec

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/keyenc"
)

// HasPath reports whether the field at a path of names is set, or has no presence.
func HasPath(m protoreflect.Message, path string) bool {
	for {
		name, rest, more := strings.Cut(path, ".")
		fd := m.Descriptor().Fields().ByName(protoreflect.Name(name))
		if fd == nil || fd.HasPresence() && !m.Has(fd) || more && fd.Message() == nil {
			return false
		}
		if !more {
			return true
		}
		m, path = m.Get(fd).Message(), rest
	}
}

// KeyFieldValue converts value to the field's kind.
func KeyFieldValue(fd protoreflect.FieldDescriptor, value any) (protoreflect.Value, error) {
	switch v := value.(type) {
	case string:
		switch {
		case fd.Kind() == protoreflect.BytesKind:
			return protoreflect.ValueOfBytes([]byte(v)), nil
		case fd.Kind() == protoreflect.StringKind && !utf8.ValidString(v):
			return protoreflect.Value{}, errors.New("not valid UTF-8")
		case fd.Kind() == protoreflect.StringKind:
			// v may alias a key, which may alias a whole message of the log.
			return protoreflect.ValueOfString(strings.Clone(v)), nil
		}
	case [16]byte:
		if v, ok := uuidFieldValue(fd, v); ok {
			return v, nil
		}
	case protoreflect.Enum:
		if fd.Kind() == protoreflect.EnumKind {
			return protoreflect.ValueOfEnum(v.Number()), nil
		}
	case bool:
		if fd.Kind() == protoreflect.BoolKind {
			return protoreflect.ValueOfBool(v), nil
		}
	case int32:
		switch fd.Kind() {
		case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind:
			return protoreflect.ValueOfInt32(v), nil
		}
	case int64:
		switch fd.Kind() {
		case protoreflect.Int64Kind, protoreflect.Sint64Kind, protoreflect.Sfixed64Kind:
			return protoreflect.ValueOfInt64(v), nil
		}
	case uint32:
		switch fd.Kind() {
		case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
			return protoreflect.ValueOfUint32(v), nil
		}
	case uint64:
		switch fd.Kind() {
		case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
			return protoreflect.ValueOfUint64(v), nil
		}
	}
	return protoreflect.Value{}, fmt.Errorf("cannot assign %T to %s field %s", value, fd.Kind(), fd.Name())
}

// uuidFieldValue converts a UUID for a string or bytes field.
func uuidFieldValue(fd protoreflect.FieldDescriptor, id [16]byte) (v protoreflect.Value, ok bool) {
	switch fd.Kind() {
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(string(keyenc.AppendUUID(nil, id))), true
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes(id[:]), true
	}
	return v, false
}

// SetSeconds sets a Timestamp or Duration field. It returns false if fd's type is not name.
func SetSeconds(m protoreflect.Message, fd protoreflect.FieldDescriptor, name protoreflect.FullName, seconds int64, nanos int32) bool {
	if fd.Message() == nil || fd.Message().FullName() != name {
		return false
	}
	m.Clear(fd)
	inner := m.Mutable(fd).Message()
	fields := inner.Descriptor().Fields()
	inner.Set(fields.ByNumber(1), protoreflect.ValueOfInt64(seconds))
	inner.Set(fields.ByNumber(2), protoreflect.ValueOfInt32(nanos))
	return true
}

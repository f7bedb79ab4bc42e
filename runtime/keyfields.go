package fold

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/rowcodec"
)

var errKeyFieldUnset = errors.New("key field is not set")

// RequireKeyFields checks that key fields with presence, and the messages that contain them, are set. A path is field
// names joined by dots. The error is a KEY_FIELD_UNSET *Rejection for the first unset path. It is for generated code.
func RequireKeyFields(m proto.Message, paths ...string) error {
	for _, path := range paths {
		if !hasPath(m.ProtoReflect(), path) {
			return &Rejection{Code: KeyFieldUnset, Field: path, Err: errKeyFieldUnset}
		}
	}
	return nil
}

func hasPath(m protoreflect.Message, path string) bool {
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

// SetKeyField sets the field at a path of field numbers, creating the messages along it. value has the type used in key
// structs: string for a string or bytes field, the Go type of an enum, [16]byte for a UUID, and Time or Span for a
// Timestamp or Duration. It returns a KEY_SEGMENT *Rejection if the field can't hold the value. It is for generated code.
func SetKeyField(m proto.Message, value any, path ...int32) error {
	msg := m.ProtoReflect()
	for i, number := range path {
		fd := msg.Descriptor().Fields().ByNumber(protoreflect.FieldNumber(number))
		if fd == nil || fd.Cardinality() == protoreflect.Repeated {
			return fmt.Errorf("set key field: %s has no singular field %d", msg.Descriptor().FullName(), number)
		}
		if i < len(path)-1 {
			if fd.Message() == nil {
				return fmt.Errorf("set key field: %s is not a message", fd.FullName())
			}
			msg = msg.Mutable(fd).Message()
			continue
		}
		if setMessageField(msg, fd, value) {
			return nil
		}
		v, err := keyFieldValue(fd, value)
		if err != nil {
			return &Rejection{Code: KeySegment, Field: string(fd.Name()), Err: err}
		}
		msg.Set(fd, v)
	}
	return nil
}

// setMessageField sets a Timestamp or Duration field, and reports whether fd and value were of that type.
func setMessageField(m protoreflect.Message, fd protoreflect.FieldDescriptor, value any) bool {
	switch v := value.(type) {
	case Time:
		return setSeconds(m, fd, "google.protobuf.Timestamp", v.Seconds, v.Nanos)
	case Span:
		seconds, nanos := rowcodec.SignedSpan(v.Seconds, v.Nanos)
		return setSeconds(m, fd, "google.protobuf.Duration", seconds, nanos)
	}
	return false
}

// keyFieldValue converts value to the field's kind.
func keyFieldValue(fd protoreflect.FieldDescriptor, value any) (protoreflect.Value, error) {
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

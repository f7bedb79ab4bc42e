package fold

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/rowcodec"
)

var errKeyFieldUnset = errors.New("key field is not set")

// RequireKeyFields checks that key fields with presence, and the messages that contain them, are set. A path is field
// names joined by dots. The error is a KEY_FIELD_UNSET *Rejection for the first unset path. It is for generated code.
func RequireKeyFields(m proto.Message, paths ...string) error {
	for _, path := range paths {
		if !rowcodec.HasPath(m.ProtoReflect(), path) {
			return &Rejection{Code: KeyFieldUnset, Field: path, Err: errKeyFieldUnset}
		}
	}
	return nil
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
		v, err := rowcodec.KeyFieldValue(fd, value)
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
		return rowcodec.SetSeconds(m, fd, "google.protobuf.Timestamp", v.Seconds, v.Nanos)
	case Span:
		seconds, nanos := rowcodec.SignedSpan(v.Seconds, v.Nanos)
		return rowcodec.SetSeconds(m, fd, "google.protobuf.Duration", seconds, nanos)
	}
	return false
}

package secret

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Keeps reports whether row has each secret value of old.
func Keeps(row, old proto.Message) bool {
	lost := map[string]bool{}
	eachValue(old.ProtoReflect(), false, func(_ protoreflect.FieldDescriptor, v protoreflect.Value) { lost[v.String()] = true })
	eachValue(row.ProtoReflect(), false, func(_ protoreflect.FieldDescriptor, v protoreflect.Value) { delete(lost, v.String()) })
	return len(lost) == 0
}

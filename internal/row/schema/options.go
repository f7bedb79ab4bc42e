package schema

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// IsTable reports whether the message has the (fold.v1.table) option. Another option with the same number does not count.
func IsTable(md protoreflect.MessageDescriptor) bool {
	found, _ := readOption(md, new(foldv1.Table))
	return found
}

// TableOption returns the message's (fold.v1.table) option, or nil if it has none that can be read. Unlike
// proto.GetExtension it works whoever built the descriptor.
func TableOption(md protoreflect.MessageDescriptor) *foldv1.Table {
	option := new(foldv1.Table)
	if found, err := readOption(md, option); !found || err != nil {
		return nil
	}
	return option
}

// Tables returns the messages of a file that have the option, nested ones included, in the file's order.
func Tables(fd protoreflect.FileDescriptor) []protoreflect.MessageDescriptor {
	var all []protoreflect.MessageDescriptor
	for _, s := range scopesOf(fd) {
		if md, ok := s.(protoreflect.MessageDescriptor); ok && IsTable(md) {
			all = append(all, md)
		}
	}
	return all
}

// unknownField returns the path to an unknown field in m, ending in its number, or nil.
func unknownField(m protoreflect.Message) []int32 {
	if raw := m.GetUnknown(); len(raw) > 0 {
		number, _, _ := protowire.ConsumeField(raw)
		return []int32{max(int32(number), 1)}
	}
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		fd := fields.Get(i)
		if fd.Message() == nil || !m.Has(fd) {
			continue
		}
		if !fd.IsList() {
			if path := unknownField(m.Get(fd).Message()); path != nil {
				return append([]int32{int32(fd.Number())}, path...)
			}
			continue
		}
		for j := range m.Get(fd).List().Len() {
			if path := unknownField(m.Get(fd).List().Get(j).Message()); path != nil {
				return append([]int32{int32(fd.Number()), int32(j)}, path...)
			}
		}
	}
	return nil
}

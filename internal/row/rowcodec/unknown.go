package rowcodec

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// moveUnknownFirst reorders the encoding of a message in place, so that at each depth the fields that the schema lacks
// precede the others. It does not look into an Any.
//
// Package proto writes unknown fields last, and of the members of a oneof the last one wins. A member that only a newer
// schema has would thus override the one that this program has set. That schema may also have moved a plain field into
// a new oneof, so messages without a oneof are reordered too.
func moveUnknownFirst(b []byte, md protoreflect.MessageDescriptor) {
	fields := md.Fields()
	var unknown []byte
	known := 0 // the length of the known fields so far, which are kept together at the start of b

	for rest := b; len(rest) > 0; {
		number, typ, size := protowire.ConsumeField(rest)
		if size < 0 {
			break
		}
		field := rest[:size]
		rest = rest[size:]

		fd := fields.ByNumber(number)
		if fd == nil && !md.ExtensionRanges().Has(number) {
			unknown = append(unknown, field...)
			continue
		}
		if nested := nestedMessage(field, typ, fd); len(nested) > 0 {
			moveUnknownFirst(nested, fd.Message())
		}
		if len(unknown) > 0 {
			copy(b[known:], field)
		}
		known += size
	}

	if len(unknown) > 0 {
		copy(b[len(unknown):], b[:known])
		copy(b, unknown)
	}
}

// nestedMessage returns the part of a well-formed field that encodes a message or a map's entry, or nil. fd may be nil.
func nestedMessage(field []byte, typ protowire.Type, fd protoreflect.FieldDescriptor) (nested []byte) {
	if fd == nil {
		return nil
	}

	_, _, tagSize := protowire.ConsumeTag(field)
	switch {
	case typ == protowire.BytesType && fd.Kind() == protoreflect.MessageKind:
		nested, _ = protowire.ConsumeBytes(field[tagSize:])
	case typ == protowire.StartGroupType && fd.Kind() == protoreflect.GroupKind:
		nested, _ = protowire.ConsumeGroup(fd.Number(), field[tagSize:])
	}
	return nested
}

// hasMessageField reports whether a message has a field that is a message or a map.
func hasMessageField(md protoreflect.MessageDescriptor) bool {
	for i := range md.Fields().Len() {
		if md.Fields().Get(i).Message() != nil {
			return true
		}
	}
	return false
}

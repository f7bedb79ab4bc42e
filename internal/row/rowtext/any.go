package rowtext

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// HoldsAny reports whether a message of type md can hold an Any, at any depth. The bytes of such a message may have a secret
// that the schema does not know of.
func HoldsAny(md protoreflect.MessageDescriptor) bool {
	return holdsAny(md, map[protoreflect.FullName]bool{})
}

func holdsAny(md protoreflect.MessageDescriptor, seen map[protoreflect.FullName]bool) bool {
	if md == nil || seen[md.FullName()] {
		return false
	}
	seen[md.FullName()] = true
	for i := range md.Fields().Len() {
		if holdsAny(md.Fields().Get(i).Message(), seen) {
			return true
		}
	}
	return md.FullName() == anyName
}

// HasText reports whether m can be printed as fields. It can't if it is nil, or has an Any whose type is unknown.
func HasText(m proto.Message, types Resolver) bool {
	_, err := messageMembers(m, types)
	return m != nil && err == nil
}

// Package secret keeps the values of fields that are marked debug_redact out of errors and output. A secret is such a
// field, with everything in it.
package secret

import (
	"errors"
	"regexp"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
)

// Placeholder is printed in place of a secret.
const Placeholder = "[REDACTED]"

const anyName = "google.protobuf.Any"

// Marked reports whether fd has debug_redact.
func Marked(fd protoreflect.FieldDescriptor) bool {
	o, _ := fd.Options().(*descriptorpb.FieldOptions)
	return o.GetDebugRedact()
}

// Has reports whether a message of type md can hold a secret, at any depth. An Any can if some registered type has one.
// Has walks the descriptors, so call it once for a table and not for each row.
func Has(md protoreflect.MessageDescriptor) bool {
	return search{}.message(md)
}

// search is the set of the types that Has has visited.
type search map[protoreflect.FullName]bool

func (s search) message(md protoreflect.MessageDescriptor) bool {
	if md == nil || s[md.FullName()] {
		return false
	}
	s[md.FullName()] = true
	if md.FullName() == anyName {
		return slices.ContainsFunc(registered(), s.message)
	}
	return slices.ContainsFunc(fieldsOf(md), func(fd protoreflect.FieldDescriptor) bool {
		return Marked(fd) || s.message(fd.Message())
	})
}

// grpcHandshake is the package of gRPC's internal handshake, which has a secret. Many programs link it, the fold command
// too, and no row holds it.
const grpcHandshake = "grpc.gcp"

// registered returns the types that an Any in a row can hold.
func registered() (all []protoreflect.MessageDescriptor) {
	protoregistry.GlobalTypes.RangeMessages(func(mt protoreflect.MessageType) bool {
		if md := mt.Descriptor(); md.FullName().Parent() != grpcHandshake {
			all = append(all, md)
		}
		return true
	})
	return all
}

// fieldsOf returns the fields of md and its registered extensions.
func fieldsOf(md protoreflect.MessageDescriptor) (all []protoreflect.FieldDescriptor) {
	for i := range md.Fields().Len() {
		all = append(all, md.Fields().Get(i))
	}
	protoregistry.GlobalTypes.RangeExtensionsByMessage(md.FullName(), func(xt protoreflect.ExtensionType) bool {
		all = append(all, xt.TypeDescriptor())
		return true
	})
	return all
}

// unpack returns the message in m, or nil unless m is an Any that holds a registered type.
func unpack(m protoreflect.Message) protoreflect.Message {
	if m.Descriptor().FullName() != anyName {
		return nil
	}
	fields := m.Descriptor().Fields()
	mt, err := protoregistry.GlobalTypes.FindMessageByURL(m.Get(fields.ByName("type_url")).String())
	if err != nil {
		return nil
	}
	inner := mt.New()
	// What precedes an error may be a secret too.
	_ = proto.Unmarshal(m.Get(fields.ByName("value")).Bytes(), inner.Interface())
	return inner
}

// eachValue calls f with each scalar of m that is a secret or part of one. inside is true if m itself is.
func eachValue(m protoreflect.Message, inside bool, f func(protoreflect.FieldDescriptor, protoreflect.Value)) {
	if inner := unpack(m); inner != nil {
		eachValue(inner, inside, f)
	}
	m.Range(func(fd protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		hidden := inside || Marked(fd)
		visit := func(fd protoreflect.FieldDescriptor, v protoreflect.Value) {
			if fd.Message() != nil {
				eachValue(v.Message(), hidden, f)
			} else if hidden {
				f(fd, v)
			}
		}
		switch {
		case fd.IsMap():
			for key, value := range v.Map().Range {
				visit(fd.MapKey(), key.Value())
				visit(fd.MapValue(), value)
			}
		case fd.IsList():
			for i := range v.List().Len() {
				visit(fd, v.List().Get(i))
			}
		default:
			visit(fd, v)
		}
		return true
	})
}

// harmless matches the beginning of a protojson error, up to where it may quote the input. protobuf varies its first space.
var harmless = regexp.MustCompile(`^proto:.(` +
	`(?:syntax error )?\(line \d+:\d+\)(?:: invalid value for \w+ field \w+)?|unexpected EOF|required field \S+ not set)`)

// DecodeError returns a JSON decoder's error without any part of the input. It keeps the position and the field's name. A
// decoder quotes the token that it fails at, and after a syntax error it is unknown which field that belongs to. The
// result does not wrap err.
func DecodeError(err error) error {
	text := "invalid JSON"
	if match := harmless.FindStringSubmatch(err.Error()); match != nil {
		text += ": " + match[1]
	}
	return errors.New(text + "; the input is not quoted, since it may hold a secret")
}

// Keeps reports whether row has each secret value of old.
func Keeps(row, old proto.Message) bool {
	lost := map[string]bool{}
	eachValue(old.ProtoReflect(), false, func(_ protoreflect.FieldDescriptor, v protoreflect.Value) { lost[v.String()] = true })
	eachValue(row.ProtoReflect(), false, func(_ protoreflect.FieldDescriptor, v protoreflect.Value) { delete(lost, v.String()) })
	return len(lost) == 0
}

package runtime

import (
	"log/slog"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// The numbers of the options that hold rules. Each is the same for a field and for a oneof.
const (
	genValidateOption   = 1071 // of protoc-gen-validate
	protovalidateOption = 1159
)

// warnOfIgnoredRules warns if the table's validator is foldvalidate, and its message has rules of protoc-gen-validate.
// To enforce those instead would take rows away from a program that has stored them.
func (c *codec) warnOfIgnoredRules(log *slog.Logger) {
	if c.validator == nil || nameOfOwn(c.validator) != "" {
		return
	}
	ignored := ignoredRules(c.Message.Descriptor(), map[protoreflect.FullName]bool{})
	if len(ignored) > 0 {
		log.Warn("fold: foldvalidate ignores the rules of protoc-gen-validate",
			"table", c.Name, "fields", len(ignored), "first", string(ignored[0]),
			"hint", "add buf.validate rules to those fields, or set a validator that calls the message's Validate")
	}
}

// ignoredRules returns the fields and oneofs, at any depth, that have rules of protoc-gen-validate and none of
// protovalidate.
func ignoredRules(md protoreflect.MessageDescriptor, seen map[protoreflect.FullName]bool) []protoreflect.FullName {
	if md == nil || seen[md.FullName()] {
		return nil
	}
	seen[md.FullName()] = true
	var names []protoreflect.FullName
	check := func(d protoreflect.Descriptor) {
		if hasOption(d, genValidateOption) && !hasOption(d, protovalidateOption) {
			names = append(names, d.FullName())
		}
	}
	for i := range md.Oneofs().Len() {
		check(md.Oneofs().Get(i))
	}
	for i := range md.Fields().Len() {
		field := md.Fields().Get(i)
		check(field)
		names = append(names, ignoredRules(field.Message(), seen)...)
	}
	return names
}

// hasOption reads the encoded options, so it also finds one whose Go package is not in the program.
func hasOption(d protoreflect.Descriptor, option protowire.Number) bool {
	rest, _ := proto.MarshalOptions{AllowPartial: true}.Marshal(d.Options()) // they were decoded from this form
	for {
		number, _, size := protowire.ConsumeField(rest)
		if size < 0 {
			return false
		}
		if number == option {
			return true
		}
		rest = rest[size:]
	}
}

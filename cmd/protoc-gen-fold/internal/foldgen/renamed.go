package foldgen

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/schema"
)

// messageOptions is the field number of a message's options in descriptor.proto.
const messageOptions = 7

// checkRenamedOptions finds messages that use a copy of the table option under another name or number. They are not tables.
func (m *model) checkRenamedOptions(d *diagnostics) {
	var copies []protoreflect.ExtensionDescriptor
	for _, f := range m.plugin.Files {
		for _, ext := range f.Extensions {
			if isRenamedTableOption(ext.Desc) {
				copies = append(copies, ext.Desc)
			}
		}
	}
	for _, f := range m.plugin.Files {
		for message := range allMessages(f.Messages) {
			for _, xd := range copies {
				if md := message.Desc; f.Generate && hasOption(md, xd.Number()) && !schema.IsTable(md) {
					d.add(schema.Problem{
						File: f.Desc, Path: append(schema.PathOf(md), messageOptions, int32(xd.Number())),
						Message: fmt.Sprintf("message %s is not a table: its option (%s) = %d is a changed copy of (fold.v1.table) = %d",
							md.Name(), xd.FullName(), xd.Number(), schema.OptionNumber),
						Hint: fmt.Sprintf("copy %s unchanged from the module github.com/typedfold/fold, and write option (fold.v1.table)", optionsFile),
					})
				}
			}
		}
	}
}

func isRenamedTableOption(xd protoreflect.ExtensionDescriptor) bool {
	original := xd.FullName() == "fold.v1.table" && xd.Number() == schema.OptionNumber
	if original || xd.ContainingMessage().FullName() != "google.protobuf.MessageOptions" || xd.Message() == nil {
		return false
	}
	fields := xd.Message().Fields()
	return fields.ByName("key") != nil && fields.ByName("part") != nil && fields.ByName("on_reject") != nil
}

func hasOption(md protoreflect.MessageDescriptor, want protowire.Number) bool {
	wire, _ := proto.MarshalOptions{AllowPartial: true}.Marshal(md.Options()) // an error concerns the UTF-8 of some option
	for len(wire) > 0 {
		number, _, n := protowire.ConsumeField(wire)
		if n < 0 || number == want {
			return n >= 0
		}
		wire = wire[n:]
	}
	return false
}

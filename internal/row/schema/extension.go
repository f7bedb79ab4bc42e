package schema

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

const (
	// OptionNumber is the extension number of (fold.v1.file), (fold.v1.table) and (fold.v1.field).
	OptionNumber = 417305737
	// outdatedNumber is their number in the first release. It is recognized only to refuse it, since a table or an
	// encoding would otherwise be overlooked. Organizations also use it for their own options.
	outdatedNumber = 50737

	optionsFile = "fold/v1/options.proto"
)

var errOutdated = errors.New("it was compiled with an outdated copy of " + optionsFile)

// extensionFor returns the fold option that applies to a file, field or message.
func extensionFor(d protoreflect.Descriptor) protoreflect.ExtensionType {
	switch d.(type) {
	case protoreflect.FileDescriptor:
		return foldv1.E_File
	case protoreflect.FieldDescriptor:
		return foldv1.E_Field
	}
	return foldv1.E_Table
}

// readOption decodes d's fold option into dst, and reports whether d has one. An error means that it has one.
func readOption(d protoreflect.Descriptor, dst proto.Message) (found bool, err error) {
	defer func() {
		// Options panics if it fails to decode an option as the linked extension of the same number.
		if recover() != nil && ownsNumber(d, outdatedNumber) {
			found, err = true, errOutdated
		}
	}()
	if wire, ok := optionBytes(d, OptionNumber); ok && ownsNumber(d, OptionNumber) {
		if proto.Unmarshal(wire, dst) != nil {
			return true, fmt.Errorf("it is not a valid %s", dst.ProtoReflect().Descriptor().FullName())
		}
		return true, nil
	}
	if _, ok := optionBytes(d, outdatedNumber); ok && ownsNumber(d, outdatedNumber) {
		return true, errOutdated
	}
	return false, nil
}

// IsOutdated reports whether a table was compiled with a copy of options.proto that is too old to read.
func IsOutdated(md protoreflect.MessageDescriptor) bool {
	_, err := readOption(md, new(foldv1.Table))
	return errors.Is(err, errOutdated)
}

// optionBytes returns the encoded option with that number. It goes through the wire format, since options may hold it typed,
// as a dynamic message or as unknown bytes, depending on who built the descriptor.
func optionBytes(d protoreflect.Descriptor, want protowire.Number) (option []byte, ok bool) {
	// An error concerns the UTF-8 of some option; what is returned is decoded, and so checked, by the caller.
	wire, _ := proto.MarshalOptions{AllowPartial: true, Deterministic: true}.Marshal(d.Options())
	for len(wire) > 0 {
		number, typ, n := protowire.ConsumeField(wire)
		if n < 0 {
			break
		}
		if number == want && typ == protowire.BytesType {
			_, _, tag := protowire.ConsumeTag(wire)
			part, _ := protowire.ConsumeBytes(wire[tag:])
			option, ok = append(option, part...), true
		}
		wire = wire[n:]
	}
	return option, ok
}

// ownsNumber reports whether an option of d with that number is fold's, by the full name of the extension that d's file
// can see. A linked descriptor sees today's options.proto, whichever copy it was compiled with, so a number that nobody
// declares is fold's.
func ownsNumber(d protoreflect.Descriptor, number protowire.Number) bool {
	ours := extensionFor(d).TypeDescriptor()
	unresolved := false
	for _, f := range visibleFiles(d.ParentFile()) {
		if xd := findExtension(f, ours.ContainingMessage().FullName(), number); xd != nil {
			return xd.FullName() == ours.FullName()
		}
		unresolved = unresolved || (f.IsPlaceholder() && !strings.HasSuffix(f.Path(), optionsFile))
	}
	return number == OptionNumber || !unresolved
}

// lostHint says what to do if a proto file has an option of fold that d lacks.
func lostHint(d protoreflect.Descriptor) string {
	const stripped = "it was stripped from the Go code: in buf.gen.yaml, remove fold.v1 from the exclude_types of " +
		"protoc-gen-go and of the inputs, and regenerate"
	isOptions := func(f protoreflect.FileDescriptor) bool { return strings.HasSuffix(f.Path(), optionsFile) }
	if !slices.ContainsFunc(visibleFiles(d.ParentFile()), isOptions) {
		return stripped
	}
	// Options that once failed to decode as another linked extension look empty afterwards.
	return numberHint + "; or " + stripped
}

// visibleFiles returns the file, its imports, and what those import publicly.
func visibleFiles(file protoreflect.FileDescriptor) []protoreflect.FileDescriptor {
	files := []protoreflect.FileDescriptor{file}
	var add func(imports protoreflect.FileImports, all bool)
	add = func(imports protoreflect.FileImports, all bool) {
		for i := range imports.Len() {
			im := imports.Get(i)
			if (all || im.IsPublic) && !slices.ContainsFunc(files, func(f protoreflect.FileDescriptor) bool { return f.Path() == im.Path() }) {
				files = append(files, im.FileDescriptor)
				add(im.Imports(), false)
			}
		}
	}
	add(file.Imports(), true)
	if f, ok := file.(interface {
		OptionImports() protoreflect.FileImports
	}); ok {
		add(f.OptionImports(), true)
	}
	return files
}

// scope is a file or a message.
type scope interface {
	protoreflect.Descriptor
	Messages() protoreflect.MessageDescriptors
	Extensions() protoreflect.ExtensionDescriptors
}

// scopesOf returns s and the messages in it, nested ones included, in the file's order.
func scopesOf(s scope) []scope {
	all := []scope{s}
	for i := range s.Messages().Len() {
		all = append(all, scopesOf(s.Messages().Get(i))...)
	}
	return all
}

func findExtension(file protoreflect.FileDescriptor, extendee protoreflect.FullName, number protowire.Number) protoreflect.ExtensionDescriptor {
	for _, s := range scopesOf(file) {
		for i := range s.Extensions().Len() {
			if xd := s.Extensions().Get(i); xd.Number() == number && xd.ContainingMessage().FullName() == extendee {
				return xd
			}
		}
	}
	return nil
}

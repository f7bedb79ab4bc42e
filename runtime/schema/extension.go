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

// Descriptors hold an option under its number only. Older copies of options.proto, and code generated with them, have
// LegacyOptionNumber, which lies in the range that organizations use for their own options.
const (
	// OptionNumber is the extension number of (fold.v1.file), (fold.v1.table) and (fold.v1.field).
	OptionNumber = 417305737
	// LegacyOptionNumber is their number in older copies of options.proto.
	LegacyOptionNumber = 50737

	optionsFile = "fold/v1/options.proto"
)

var errNumberTaken = errors.New("another option in this program has its number")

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

// readOption decodes d's fold option into dst and returns its number, or 0 if d has none. inTableFile says that d's file is
// known to declare a table, which decides where the file's imports are not available.
func readOption(d protoreflect.Descriptor, dst proto.Message, inTableFile bool) (number protowire.Number, err error) {
	defer func() {
		// Options panics if it fails to decode an option as the linked extension of the same number.
		if recover() != nil && ownsNumber(d, LegacyOptionNumber, inTableFile) {
			number, err = LegacyOptionNumber, errNumberTaken
		}
	}()
	for _, n := range []protowire.Number{OptionNumber, LegacyOptionNumber} {
		wire, ok := optionBytes(d, n)
		switch {
		case !ok || !ownsNumber(d, n, inTableFile):
			continue
		case garbled(d, n):
			return n, errNumberTaken
		case proto.Unmarshal(wire, dst) != nil:
			return n, fmt.Errorf("it is not a valid %s", dst.ProtoReflect().Descriptor().FullName())
		}
		return n, nil
	}
	return 0, nil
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

// garbled reports whether d's fold option was decoded as another linked extension in a way that may have lost a part of it.
func garbled(d protoreflect.Descriptor, number protowire.Number) (lost bool) {
	ours := extensionFor(d).TypeDescriptor()
	for xd, v := range d.Options().ProtoReflect().Range {
		if xd.Number() != number || xd.FullName() == ours.FullName() || xd.Message() == nil {
			continue
		}
		if xd.IsList() {
			return true
		}
		for fd := range v.Message().Range {
			own := ours.Message().Fields().ByNumber(fd.Number())
			lost = lost || own == nil || own.Kind() != fd.Kind() || own.IsList()
		}
	}
	return lost
}

// ownsNumber reports whether an option of d with that number is fold's, by the full name of the extension that d's file
// can see. A linked descriptor sees today's options.proto, whichever copy it was compiled with, so a number that nobody
// declares is fold's.
func ownsNumber(d protoreflect.Descriptor, number protowire.Number, inTableFile bool) bool {
	ours := extensionFor(d).TypeDescriptor()
	importsFold, unresolved := inTableFile, false
	for _, f := range visibleFiles(d.ParentFile()) {
		if xd := findExtension(f, ours.ContainingMessage().FullName(), number); xd != nil {
			return xd.FullName() == ours.FullName()
		}
		isFold := strings.HasSuffix(f.Path(), optionsFile)
		importsFold, unresolved = importsFold || isFold, unresolved || f.IsPlaceholder() && !isFold
	}
	// A file is compiled with one copy of options.proto, so it never has both numbers.
	return number == OptionNumber || !unresolved || importsFold && !hasOptionNumber(d.ParentFile())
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

func hasOptionNumber(file protoreflect.FileDescriptor) bool {
	return slices.ContainsFunc(scopesOf(file), func(s scope) bool { _, ok := optionBytes(s, OptionNumber); return ok })
}

// UpgradeOptions makes proto.GetExtension with foldv1.E_File, E_Table and E_Field work in the file of a table that was
// generated with LegacyOptionNumber, by adding them to its options. It does nothing for other tables. Nobody may read the
// options meanwhile: runtime.NewDesc calls it while the generated package is initialized.
func UpgradeOptions(md protoreflect.MessageDescriptor) {
	if number, _ := readOption(md, new(foldv1.Table), true); number != LegacyOptionNumber {
		return
	}
	options := map[protoreflect.Descriptor]proto.Message{}
	read := func(d protoreflect.Descriptor) {
		option := extensionFor(d).New().Message().Interface()
		if number, err := readOption(d, option, true); err == nil && number == LegacyOptionNumber {
			options[d] = option
		}
	}
	for _, s := range scopesOf(md.ParentFile()) {
		read(s)
		if m, ok := s.(protoreflect.MessageDescriptor); ok {
			for i := range m.Fields().Len() {
				read(m.Fields().Get(i))
			}
		}
	}
	for d, option := range options { // only now, since ownsNumber looks at the whole file
		proto.SetExtension(d.Options(), extensionFor(d), option)
	}
}

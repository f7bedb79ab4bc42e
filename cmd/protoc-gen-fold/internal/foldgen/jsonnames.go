package foldgen

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/row/schema"
)

// implicitJSONNames returns one warning if a table that shares plain JSON with other programs writes fields under names
// that its schema does not show. It covers only the files to generate, since imported ones may not be the user's.
func implicitJSONNames(t compiled, generated []string) []string {
	isPlainJSON := t.Codec == foldv1.Codec_CODEC_JSON || t.Codec == foldv1.Codec_CODEC_JSON_VALUE
	if !isPlainJSON || t.From != "" { // no other program reads the rows of a projection
		return nil
	}
	fields := slices.DeleteFunc(jsonMembers(t), func(fd protoreflect.FieldDescriptor) bool {
		return showsJSONName(fd) || !slices.Contains(generated, fd.ParentFile().Path())
	})
	if len(fields) == 0 {
		return nil
	}

	var written, options []string
	for _, fd := range fields {
		name := string(fd.Name())
		if fd.Parent() != t.md {
			name = string(fd.Parent().Name()) + "." + name
		}
		written = append(written, fmt.Sprintf("%s as %q", name, fd.JSONName()))
		options = append(options, fmt.Sprintf("[json_name = %q]", fd.JSONName()))
	}

	at := place(t.md, t.md.ParentFile().SourceLocations().ByDescriptor(t.md).Path)
	text := fmt.Sprintf("table %s writes %s", t.md.Name(), strings.Join(written, ", "))
	hint := fmt.Sprintf("to keep these names, add %s; if other programs use the schema's names, declare those, "+
		"as in [json_name = %q], but a value that is stored under %q then reads as unset",
		strings.Join(options, ", "), fields[0].Name(), fields[0].JSONName())
	return []string{warning(at, text, hint)}
}

// jsonMembers returns the fields whose names are in a table's values, at any depth. It leaves out those of Google's
// messages, which a user can't change.
func jsonMembers(t compiled) (fields []protoreflect.FieldDescriptor) {
	var walk func(protoreflect.MessageDescriptor, []protoreflect.FieldDescriptor)
	walk = func(md protoreflect.MessageDescriptor, parents []protoreflect.FieldDescriptor) {
		if md == nil || strings.HasPrefix(string(md.FullName()), "google.") {
			return
		}

		for i := range md.Fields().Len() {
			fd := md.Fields().Get(i)
			path := append(slices.Clip(parents), fd)
			isKey := slices.ContainsFunc(t.Vars, func(v schema.Var) bool { return slices.Equal(v.Path, path) })
			isOmitted := isKey && t.Bind == foldv1.Bind_BIND_FILL
			if isOmitted || slices.Contains(fields, fd) {
				continue
			}

			isWholeValue := t.Codec == foldv1.Codec_CODEC_JSON_VALUE && len(parents) == 0
			if !isWholeValue {
				fields = append(fields, fd)
			}
			walk(fd.Message(), path)
		}
	}

	walk(t.md, nil)
	return fields
}

// showsJSONName reports whether a field's declaration has its name in JSON. Compilers always set json_name, so only a
// source location tells that it was declared. A field without locations passes.
func showsJSONName(fd protoreflect.FieldDescriptor) bool {
	const jsonNameNumber = 10 // in FieldDescriptorProto

	locations := fd.ParentFile().SourceLocations()
	at := locations.ByDescriptor(fd).Path
	if fd.JSONName() == string(fd.Name()) || at == nil {
		return true
	}
	return locations.ByPath(append(slices.Clip(at), jsonNameNumber)).Path != nil
}

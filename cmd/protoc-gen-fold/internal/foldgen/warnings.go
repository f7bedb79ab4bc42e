package foldgen

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/pluginpb"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/row/secret"
)

// The proto file of protovalidate, and its Go package.
const (
	validateFile   = "buf/validate/validate.proto"
	validateImport = "buf.build/gen/go/bufbuild/protovalidate/protocolbuffers/go/buf/validate"
)

// Warnings returns a text for each likely mistake in a request that Run has accepted. These are no errors, because released
// projects must keep generating.
func Warnings(req *pluginpb.CodeGeneratorRequest) (texts []string) {
	texts = strayCode(req)
	files, tables := generatedTables(req)
	for _, t := range tables {
		texts = append(texts, secretsInKey(t)...)
		texts = append(texts, unsetInIndexes(t)...)
		texts = append(texts, implicitJSONNames(t, req.GetFileToGenerate())...)
	}
	if len(tables) > 0 {
		texts = append(texts, oldOptions(files)...)
	}
	if slices.ContainsFunc(tables, func(t compiled) bool { return t.Validate }) {
		texts = append(texts, movedValidate(req)...)
	}
	return texts
}

// Buckets returns the buckets of the tables that a request generates.
func Buckets(req *pluginpb.CodeGeneratorRequest) (names []string) {
	_, tables := generatedTables(req)
	for _, t := range tables {
		if t.From == "" {
			names = append(names, t.Bucket)
		}
	}
	return names
}

// compiled is a table with its message.
type compiled struct {
	*schema.Table
	md protoreflect.MessageDescriptor
}

// generatedTables returns the files of a request, and the valid tables of those that are to be generated.
func generatedTables(req *pluginpb.CodeGeneratorRequest) (files *protoregistry.Files, tables []compiled) {
	files, err := protodesc.NewFiles(&descriptorpb.FileDescriptorSet{File: req.GetProtoFile()})
	if err != nil {
		return nil, nil
	}
	for _, path := range req.GetFileToGenerate() {
		file, err := files.FindFileByPath(path)
		if err != nil {
			continue
		}
		for _, md := range schema.Tables(file) {
			if t, problems := schema.Compile(md); len(problems) == 0 {
				tables = append(tables, compiled{t, md})
			}
		}
	}
	return files, tables
}

func warning(at, text, hint string) string {
	return fmt.Sprintf("%s: fold: warning: %s\n    hint: %s", at, text, hint)
}

// strayCode warns of copied files that are generated, although their Go code is in another module.
func strayCode(req *pluginpb.CodeGeneratorRequest) (texts []string) {
	if slices.Contains(strings.Split(req.GetParameter(), ","), "module="+path.Dir(string(foldImport))) { // fold's own code
		return nil
	}
	for _, name := range []string{optionsFile, validateFile} {
		if slices.Contains(req.GetFileToGenerate(), name) && (name == optionsFile || goImportOf(req, name) == validateImport) {
			texts = append(texts, warning(name, "code is generated for this copy; a program that imports that code panics at its start",
				"exclude it as go tool protoc-gen-fold init says, and delete its generated code; buf ignores exclude_paths if you give it a folder"))
		}
	}
	return texts
}

// movedValidate warns if the generated code would import another package for protovalidate's rules than foldvalidate does.
func movedValidate(req *pluginpb.CodeGeneratorRequest) []string {
	moved := goImportOf(req, validateFile)
	if moved == "" || moved == validateImport {
		return nil
	}
	return []string{warning(validateFile, "it resolves to Go package "+moved+", so a program with foldvalidate does not compile, or panics at its start",
		"under managed in buf.gen.yaml, add disable: [{file_option: go_package, path: buf/validate}]; with protoc, drop the M option for it")}
}

// goImportOf returns the Go import path of a file, or "" if the request lacks it.
func goImportOf(req *pluginpb.CodeGeneratorRequest, name string) (importPath string) {
	for _, f := range req.GetProtoFile() {
		if f.GetName() != name {
			continue
		}
		importPath = f.GetOptions().GetGoPackage()
		for option := range strings.SplitSeq(req.GetParameter(), ",") {
			if mapped, ok := strings.CutPrefix(option, "M"+name+"="); ok {
				importPath = mapped
			}
		}
	}
	importPath, _, _ = strings.Cut(importPath, ";")
	return importPath
}

// oldOptions warns of a copy of options.proto that lacks an option. If a schema used that option, the compiler would refuse it
// before the plugin runs, and would not name the copy.
func oldOptions(files *protoregistry.Files) []string {
	if _, err := files.FindFileByPath(optionsFile); err != nil {
		return nil
	}
	for _, name := range declaredNames(foldv1.File_fold_v1_options_proto) {
		if _, err := files.FindDescriptorByName(name); err != nil {
			return []string{warning(optionsFile, fmt.Sprintf("this copy is older than the plugin, and lacks %s", name),
				"go tool protoc-gen-fold generate renews it")}
		}
	}
	return nil
}

// declaredNames returns the fields and enum values of a file or a message, with those of the messages inside it.
func declaredNames(in interface {
	Messages() protoreflect.MessageDescriptors
	Enums() protoreflect.EnumDescriptors
}) (names []protoreflect.FullName) {
	for i := range in.Messages().Len() {
		md := in.Messages().Get(i)
		for j := range md.Fields().Len() {
			names = append(names, md.Fields().Get(j).FullName())
		}
		names = append(names, declaredNames(md)...)
	}
	for i := range in.Enums().Len() {
		values := in.Enums().Get(i).Values()
		for j := range values.Len() {
			names = append(names, values.Get(j).FullName())
		}
	}
	return names
}

// secretsInKey warns of each key variable that is marked debug_redact.
func secretsInKey(t compiled) (texts []string) {
	for _, v := range t.Vars {
		if slices.ContainsFunc(v.Path, secret.Marked) {
			at := place(t.md, t.md.ParentFile().SourceLocations().ByDescriptor(t.md).Path)
			texts = append(texts, warning(at, fmt.Sprintf("key variable %s of %s has debug_redact, but keys are never hidden", v.Name, t.md.Name()),
				"put an id or a hash of the secret in the key"))
		}
	}
	return texts
}

// unsetInIndexes warns of each indexed field that has presence only because of its file's edition. Writers seldom set a
// field to its zero value, and proto3 did not store one, so the index would miss or misplace those rows.
func unsetInIndexes(t compiled) (texts []string) {
	for _, ix := range t.Indexes {
		warn := func(f *schema.IndexField, effect string) {
			fd := f.Field()
			isKey := slices.ContainsFunc(t.Vars, func(v schema.Var) bool { return slices.Equal(v.Path, f.Path) })
			if isKey || !inheritsPresence(fd) { // every row has its key's fields
				return
			}

			at := place(fd, fd.ParentFile().SourceLocations().ByDescriptor(fd).Path)
			text := fmt.Sprintf("index %q of %s "+effect, ix.Name, t.md.Name(), f.Name, zeroText(fd))
			texts = append(texts, warning(at, text, presenceHint(fd)))
		}

		for _, f := range ix.Fields {
			if f.Match == schema.MatchExact {
				warn(&f, "finds no row in which %s is unset, not even by %s")
			} else {
				warn(&f, "skips the rows in which %s is unset, instead of reading it as %s")
			}
		}
		if ix.OrderBy != nil {
			warn(ix.OrderBy, "lists the rows in which %s is unset first, and does not sort them as %s")
		}
	}
	return texts
}

// zeroText returns what the getter of an unset field returns, as a schema would spell it.
func zeroText(fd protoreflect.FieldDescriptor) string {
	switch fd.Kind() {
	case protoreflect.EnumKind:
		return string(fd.Enum().Values().ByNumber(fd.Default().Enum()).Name())
	case protoreflect.StringKind, protoreflect.BytesKind:
		return fmt.Sprintf("%q", fd.Default().Interface())
	}
	return fd.Default().String()
}

// presenceHint says how a field can declare its presence.
func presenceHint(fd protoreflect.FieldDescriptor) string {
	isClosedEnum := fd.Enum() != nil && fd.Enum().IsClosed()
	if fd.HasDefault() || isClosedEnum { // the compiler refuses IMPLICIT
		return "set the field in every row, and give it [features.field_presence = EXPLICIT] to silence this warning"
	}
	return "give the field [features.field_presence = IMPLICIT] to index unset as " + zeroText(fd) +
		", or EXPLICIT if unset is meant to differ"
}

// inheritsPresence reports whether a scalar field has presence from its file's edition, and not by its own option.
func inheritsPresence(fd protoreflect.FieldDescriptor) bool {
	if fd.Syntax() != protoreflect.Editions || !fd.HasPresence() {
		return false
	}
	if fd.Message() != nil || fd.ContainingOneof() != nil || fd.ContainingMessage().IsMapEntry() {
		return false // it has no choice
	}
	options, _ := fd.Options().(*descriptorpb.FieldOptions)
	return options.GetFeatures().GetFieldPresence() == descriptorpb.FeatureSet_FIELD_PRESENCE_UNKNOWN
}

package foldgen

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/pluginpb"

	"github.com/typedfold/fold/internal/row/secret"
	"github.com/typedfold/fold/runtime/schema"
)

// Warnings returns a text for each key variable that is marked debug_redact, in a request that Run has accepted. That is no
// error, because released schemas must keep generating.
func Warnings(req *pluginpb.CodeGeneratorRequest) (texts []string) {
	files, err := protodesc.NewFiles(&descriptorpb.FileDescriptorSet{File: req.GetProtoFile()})
	if err != nil {
		return nil
	}
	for _, path := range req.GetFileToGenerate() {
		file, err := files.FindFileByPath(path)
		if err != nil {
			continue
		}
		for _, md := range schema.Tables(file) {
			texts = append(texts, secretsInKey(md)...)
		}
	}
	return texts
}

func secretsInKey(md protoreflect.MessageDescriptor) (texts []string) {
	t, problems := schema.Compile(md)
	if len(problems) > 0 {
		return nil
	}
	for _, v := range t.Vars {
		if slices.ContainsFunc(v.Path, secret.Marked) {
			at := place(md, md.ParentFile().SourceLocations().ByDescriptor(md).Path)
			texts = append(texts, fmt.Sprintf("%s: fold: warning: key variable %s of %s has debug_redact, but keys are never hidden\n"+
				"    hint: put an id or a hash of the secret in the key", at, v.Name, md.Name()))
		}
	}
	return texts
}

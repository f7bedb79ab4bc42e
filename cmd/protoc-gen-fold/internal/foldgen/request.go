package foldgen

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/pluginpb"

	"github.com/typedfold/fold/internal/row/schema"
)

// ReadRequest reads the bytes of a request. An option of someone else with the number of a fold option can't be read as
// one; then all options stay as bytes.
func ReadRequest(wire []byte) (*pluginpb.CodeGeneratorRequest, error) {
	req := new(pluginpb.CodeGeneratorRequest)
	err := proto.Unmarshal(wire, req)
	if err == nil {
		return req, nil
	}
	opaque := new(pluginpb.CodeGeneratorRequest)
	if (proto.UnmarshalOptions{Resolver: new(protoregistry.Types)}).Unmarshal(wire, opaque) == nil {
		return opaque, nil
	}
	return nil, err
}

// GoPackages returns the go_package of each file whose tables a request generates.
func GoPackages(req *pluginpb.CodeGeneratorRequest) map[string]string {
	packages := map[string]string{}
	_, tables := generatedTables(req)
	for _, t := range tables {
		file := t.md.ParentFile()
		fileOptions, _ := file.Options().(*descriptorpb.FileOptions)
		packages[file.Path()] = fileOptions.GetGoPackage()
	}
	return packages
}

// tableFinder returns schema.IsTable for the messages of a request. protogen leaves out files that are imported with
// "import option", which show whose option a number is, so a request with such imports is linked a second time.
func tableFinder(req *pluginpb.CodeGeneratorRequest) func(protoreflect.MessageDescriptor) bool {
	if !slices.ContainsFunc(req.GetProtoFile(), func(f *descriptorpb.FileDescriptorProto) bool { return len(f.GetOptionDependency()) > 0 }) {
		return schema.IsTable
	}
	var files protoregistry.Files
	for _, f := range req.GetProtoFile() { // imports come first
		if fd, err := (protodesc.FileOptions{AllowUnresolvable: true}).New(f, &files); err == nil {
			_ = files.RegisterFile(fd) // on failure protogen's descriptor is used
		}
	}
	return func(md protoreflect.MessageDescriptor) bool {
		d, _ := files.FindDescriptorByName(md.FullName())
		if linked, ok := d.(protoreflect.MessageDescriptor); ok {
			md = linked
		}
		return schema.IsTable(md)
	}
}

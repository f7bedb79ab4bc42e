package schema

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/runtime/protoimpl"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// Code that was generated with the outdated number is refused, whichever extension the program links under it.
func TestOutdatedNumberIsRefused(t *testing.T) {
	option, err := proto.Marshal(&foldv1.Table{Key: "row", Bucket: "b", RetiredIndex: []string{"a", "b"}})
	if err != nil {
		t.Fatal(err)
	}
	options := new(descriptorpb.MessageOptions)
	tag := protowire.AppendTag(nil, outdatedNumber, protowire.BytesType)
	options.ProtoReflect().SetUnknown(protowire.AppendBytes(tag, option))
	raw, err := proto.Marshal(&descriptorpb.FileDescriptorProto{Name: new("row.proto"), Dependency: []string{optionsFile},
		MessageType: []*descriptorpb.DescriptorProto{{Name: new("Row"), Options: options, Field: []*descriptorpb.FieldDescriptorProto{{
			Name: new("id"), Number: new(int32(1)), Type: descriptorpb.FieldDescriptorProto_TYPE_STRING.Enum(),
		}}}}})
	if err != nil {
		t.Fatal(err)
	}
	for _, field := range []string{"", "string team = 1;", "int32 n = 1;", "string last = 11;", "Owner boss = 1;"} {
		other := compileFile(t, `import "google/protobuf/descriptor.proto"; message Owner {`+field+`}
			extend google.protobuf.MessageOptions { Owner owner = 50737; }`)
		var types protoregistry.Types
		if field != "" {
			if err := types.RegisterExtension(dynamicpb.NewExtensionType(other.Extensions().Get(0))); err != nil {
				t.Fatal(err)
			}
		}
		md := protoimpl.DescBuilder{RawDescriptor: raw, TypeResolver: &types, FileRegistry: new(protoregistry.Files)}.Build().File.Messages().Get(0)
		table, problems := Compile(md)
		if table != nil || !strings.Contains(problems[0].Message, "outdated copy") || problems[0].Hint != numberHint {
			t.Errorf("beside %s: %+v, %v", field, table, problems)
		}
	}
}

package rowcodec

import (
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/typepb"

	"github.com/typedfold/fold/internal/row/schema"
)

func TestIsStatusComparesWholeNames(t *testing.T) {
	fields := new(typepb.Type).ProtoReflect().Descriptor().Fields()
	source := fields.ByName("source_context")
	table := &Table{Schema: &schema.Table{Status: [][]protoreflect.FieldDescriptor{
		{fields.ByName("options")},
		{source, source.Message().Fields().ByName("file_name")},
	}}}
	for name, want := range map[string]bool{
		"options":                         true,
		"options.name":                    true,
		"options.value.type_url":          true,
		"source_context.file_name":        true,
		"options_hash":                    false,
		"options2.name":                   false,
		"option":                          false,
		"fields.options":                  false,
		"source_context":                  false, // it only contains a status
		"source_context.file":             false,
		"source_context.file_name_suffix": false,
		"file_name":                       false,
		"":                                false,
	} {
		if got := table.IsStatus(name); got != want {
			t.Errorf("IsStatus(%q) = %t, want %t", name, got, want)
		}
	}
	if (&Table{Schema: new(schema.Table)}).IsStatus("options") {
		t.Error("a table without a status has one")
	}
}

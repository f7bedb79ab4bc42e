package vocabulary

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/typepb"
)

func TestUnknown(t *testing.T) {
	v := Of(new(typepb.Field).ProtoReflect().Descriptor(), false)
	for record, want := range map[string][]Unknown{
		"":                 nil,
		"\x08\x01":         nil,
		"\x08\x63":         {{Word{"google.protobuf.Field.Kind", "99"}, Choice}},
		"\x08\x01\x28\x01": {{Word{"google.protobuf.Field", "5"}, Detail}},
		"\x28\x01":         {{Word{"google.protobuf.Field", "5"}, Event}},

		"\x4a\x09\x12\x07\x0a\x05x/a.B":                 {{Word{anyType, "x/a.B"}, Choice}},
		"\x4a\x19\x12\x17\x0a\x15x/google.protobuf.Any": nil,
	} {
		if got := v.Unknown([]byte(record)); !slices.Equal(got, want) {
			t.Errorf("%q: got %#v, want %#v", record, got, want)
		}
	}
}

func TestUnknownTypeInJSON(t *testing.T) {
	v := Of(new(typepb.Option).ProtoReflect().Descriptor().Fields().ByName("value").Message(), true)
	if got := v.Unknown([]byte(`{"@type":"x/a.B","c":1}`)); !slices.Equal(got, []Unknown{{Word{anyType, "x/a.B"}, Choice}}) {
		t.Errorf("got %#v", got)
	}
}

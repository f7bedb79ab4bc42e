package vocabulary

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/typepb"

	"github.com/typedfold/fold/internal/testkit"
)

func TestUnknown(t *testing.T) {
	v := Of(new(typepb.Field).ProtoReflect().Descriptor(), false)
	for record, want := range map[string][]Unknown{
		"":                 nil,
		"\x08\x01":         nil,
		"\x08\x63":         {{Word{Of: "google.protobuf.Field.Kind", Name: "99"}, Choice}},
		"\x08\x01\x28\x01": {{Word{Of: "google.protobuf.Field", Name: "5"}, Detail}},
		"\x28\x01":         {{Word{Of: "google.protobuf.Field", Name: "5"}, Event}},

		"\x4a\x09\x12\x07\x0a\x05x/a.B":                 {{Word{Of: anyType, Name: "x/a.B"}, Choice}},
		"\x4a\x19\x12\x17\x0a\x15x/google.protobuf.Any": nil,
	} {
		if got := v.Unknown([]byte(record)); !slices.Equal(got, want) {
			t.Errorf("%q: got %#v, want %#v", record, got, want)
		}
	}
}

func TestUnknownTypeInJSON(t *testing.T) {
	v := Of(new(typepb.Option).ProtoReflect().Descriptor().Fields().ByName("value").Message(), true)
	if got := v.Unknown([]byte(`{"@type":"x/a.B","c":1}`)); !slices.Equal(got, []Unknown{{Word{Of: anyType, Name: "x/a.B"}, Choice}}) {
		t.Errorf("got %#v", got)
	}
}

// compile returns the message Record of a schema with these declarations.
func compile(t *testing.T, declarations string) protoreflect.MessageDescriptor {
	t.Helper()
	text := `edition = "2023"; package p; enum E { ZERO = 0; } message Empty {} ` + declarations
	compiler := protocompile.Compiler{Resolver: &protocompile.SourceResolver{
		Accessor: protocompile.SourceAccessorFromMap(map[string]string{"p.proto": text}),
	}}
	files, err := compiler.Compile(t.Context(), "p.proto")
	if err != nil {
		t.Fatal(err)
	}
	return files[0].Messages().ByName("Record")
}

// emptyValues has field 1 with each wire type.
var emptyValues = map[string]string{
	"varint":  "\x08\x00",
	"fixed64": "\x09\x00\x00\x00\x00\x00\x00\x00\x00",
	"bytes":   "\x0a\x00",
	"group":   "\x0b\x0c",
	"fixed32": "\x0d\x00\x00\x00\x00",
}

func TestATypeHasChangedIfProtobufSkipsTheField(t *testing.T) {
	fields := []string{"map<string, int32> f = 1;", "repeated int32 f = 1 [features.repeated_field_encoding = EXPANDED];"}
	for _, shape := range []string{"%s;", "repeated %s;", "oneof o { %s; }"} {
		for kind := range strings.FieldsSeq("double float int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 bool string bytes E Empty") {
			fields = append(fields, fmt.Sprintf(shape, kind+" f = 1"))
		}
		fields = append(fields, fmt.Sprintf(shape, "Empty f = 1 [features.message_encoding = DELIMITED]"))
	}
	for _, field := range fields {
		md := compile(t, "message Record { "+field+" }")
		v := Of(md, false)
		for wire, record := range emptyValues {
			m := dynamicpb.NewMessage(md)
			if err := proto.Unmarshal([]byte(record), m); err != nil {
				t.Fatal(err)
			}
			var want []Unknown
			if len(m.GetUnknown()) > 0 {
				want = []Unknown{{Word{"p.Record", "1", wire}, Event}}
			}
			if got := v.Unknown([]byte(record)); !slices.Equal(got, want) {
				t.Errorf("%s with %s: got %#v, want %#v", field, wire, got, want)
			}
			if lacks := v.Lacks(Word{"p.Record", "1", wire}); lacks != (want != nil) {
				t.Errorf("%s with %s: Lacks is %v", field, wire, lacks)
			}
		}
	}
}

func TestAChangedTypeIsFoundAtAnyDepth(t *testing.T) {
	v := Of(compile(t, `message Amount { int64 cents = 1; }
		message Record {
			Amount nested = 1;
			repeated Amount list = 2;
			map<int32, Amount> by_id = 3;
			map<string, string> notes = 4;
			Amount group = 5 [features.message_encoding = DELIMITED];
			oneof event { Amount paid = 6; }
		}`), false)
	in := func(number protowire.Number, value string) string {
		return string(protowire.AppendString(protowire.AppendTag(nil, number, protowire.BytesType), value))
	}
	good, bad := emptyValues["varint"], emptyValues["fixed64"]
	const cents = "field p.Amount.cents has changed its type: the schema has int64, and the record has the wire type fixed64"
	for name, c := range map[string]struct{ record, want string }{
		"nested":       {in(1, bad), cents},
		"list":         {in(2, good) + in(2, bad), cents},
		"in map value": {in(3, in(2, bad)), cents},
		"map key":      {in(3, bad), "field p.Record.ByIdEntry.key "},
		"map value":    {in(4, "\x10\x01"), "field p.Record.NotesEntry.value "},
		"group":        {"\x2b" + bad + "\x2c", cents},
		"oneof":        {in(6, bad), cents},
		"unchanged":    {in(1, good) + in(2, good) + in(3, good+in(2, good)) + "\x2b" + good + "\x2c" + in(6, good), ""},
	} {
		if got := v.FirstTypeChange(v.Unknown([]byte(c.record))); !strings.HasPrefix(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// Stores keep the meanings, and rebuild if one differs.
func TestMeaningsKeepTheirTexts(t *testing.T) {
	got := fmt.Sprint(Of(compile(t, "message Record { double a = 1; repeated E b = 2; }"), false).Meanings())
	want := `map["0" of p.E:value "1" of p.Record:optional double "2" of p.Record:repeated enum the codec:binary]`
	testkit.Released(t, "a projection's meanings", got, want)
}

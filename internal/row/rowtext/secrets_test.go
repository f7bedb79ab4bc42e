package rowtext

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/typedfold/fold/internal/row/schema"
)

const secretProto = `syntax = "proto3";
import "google/protobuf/any.proto";
import "google/protobuf/wrappers.proto";
message S {
  string id = 1; string pass_word = 2 [debug_redact = true]; bytes key = 3 [debug_redact = true];
  oneof choice { int32 pin = 4 [debug_redact = true]; string open = 5; }
  repeated string codes = 6 [debug_redact = true]; map<string, int32> tokens = 7 [debug_redact = true];
  S whole = 8 [debug_redact = true]; S one = 9; repeated S list = 10; map<string, S> named = 11; google.protobuf.Any any = 12;
  bytes data = 13; repeated bytes blobs = 14; map<string, bytes> blob_of = 15;
  google.protobuf.BytesValue wrapped = 16; map<string, google.protobuf.BytesValue> wrapped_of = 17;
}
message Other { string pass_word = 1 [debug_redact = true]; }`

type secretTable struct {
	Table
	t     *testing.T
	types Resolver
}

func newSecretTable(t *testing.T) secretTable {
	source := &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(map[string]string{"s.proto": secretProto})}
	compiler := protocompile.Compiler{Resolver: protocompile.WithStandardImports(source)}
	files, err := compiler.Compile(t.Context(), "s.proto", "google/protobuf/any.proto", "google/protobuf/wrappers.proto")
	if err != nil {
		t.Fatal(err)
	}
	message := dynamicpb.NewMessageType(files[0].Messages().Get(0))
	return secretTable{Table{&schema.Table{Message: "S"}, message, true, nil}, t, files.AsResolver()}
}

// read reads one row, in which % is the placeholder.
func (s secretTable) read(text string) (row Row, err error) {
	r := Reader{Default: "S", Types: s.types, Each: func(read Row) error { row = read; return nil }}
	r.Find = func(name string) (Table, error) {
		if name != "S" {
			return Table{}, fmt.Errorf("no table %s", name)
		}
		return s.Table, nil
	}
	r.Read("f", strings.NewReader(strings.ReplaceAll(text, "%", `"[REDACTED]"`)))
	return row, r.Err()
}

func (s secretTable) row(text string) Row {
	s.t.Helper()
	row, err := s.read(text)
	if err != nil {
		s.t.Fatalf("%s: %v", text, err)
	}
	return row
}

func TestHiddenRowsReadBackWhole(t *testing.T) {
	s := newSecretTable(t)
	stored := s.row(`{id: shown, pass_word: "7777", key: "7777", pin: 7777, codes: [7777], tokens: {7777: 1}, whole: {id: 7777},
  one: {id: shown, any: {"@type": x/S, id: shown, pin: 7777}}, list: [{pin: 7777}, {pin: 77770}], named: {shown: {pin: 7777}},
  any: {"@type": x/google.protobuf.Any, value: {"@type": x/S, id: shown, pin: 7777}}}`)
	stored.Hide = true
	for _, format := range []Format{JSONLines, YAML, YAMLRow} {
		var out strings.Builder
		err := NewPrinter(&out, format, s.types).Print(stored)
		if err != nil || strings.Contains(out.String(), "77") || strings.Count(out.String(), "shown") != 5 {
			t.Errorf("%v\n%s", err, &out)
		}
		if m, err := s.row(out.String()).Complete(stored.Message); err != nil || !proto.Equal(m, stored.Message) {
			t.Errorf("%v, %v", m, err)
		}
	}
}

func TestPlaceholders(t *testing.T) {
	const none, unclear, two = "there is none", "unclear which", "{list: [{id: a, pin: 1}, {id: b, pin: 2}]}"
	s := newSecretTable(t)
	for _, c := range []struct{ stored, given, want string }{
		{"{pass_word: a}", "{passWord: %, id: b}", "{pass_word: a, id: b}"},
		{"{pass_word: a, pin: 1}", "{pin: %}", "{pin: 1}"},
		{"{codes: [a, b]}", "{codes: [REDACTED]}", "{codes: [a, b]}"},
		{"{tokens: {a: 1, b: 2}}", "{tokens: {a: %, c: 3}}", "{tokens: {a: 1, c: 3}}"},
		{"{id: a}", "{id: %}", "{id: %}"},
		{two, "{list: [{id: c, pin: 3}, {id: b, pin: %}, {pin: %, id: a}]}", "{list: [{id: c, pin: 3}, {id: b, pin: 2}, {id: a, pin: 1}]}"},
		{two, "{list: [{id: a, pin: %}, {id: c, pin: %}]}", unclear},
		{two, "{list: [{id: a, pin: %}, {id: a, pin: %}]}", unclear},
		{"{list: [{pin: 1}, {pin: 2}]}", "{list: [{pin: %}]}", unclear},
		{"{list: [{pin: 1}, {pin: 2}, {id: a}]}", "{list: [{id: a}, {pin: %}, {pin: %}]}", unclear},
		{"{codes: [a, b]}", "{codes: [%, c]}", unclear},
		{"{named: {a: {pin: 1}}}", "{named: {b: {pin: %}}}", none},
		{"{open: a}", "{pin: %}", none},
		{"{id: a}", "{list: [{pin: %}]}", none},
		{`{any: {"@type": x/S, pass_word: a}}`, `{any: {"@type": x/Other, pass_word: %}}`, none},
		{"{pin: 1}", "{pin: %, open: a}", "allows only one"},
	} {
		m, err := s.row(c.given).Complete(s.row(c.stored).Message)
		ok := strings.Contains(fmt.Sprint(err), c.want)
		if c.want[0] == '{' {
			ok = err == nil && proto.Equal(m, s.row(c.want).Message)
		}
		if !ok {
			t.Errorf("%s over %s: %v, %v", c.given, c.stored, m, err)
		}
	}
}

func TestASecretInTheKeyIsShown(t *testing.T) {
	s := newSecretTable(t)
	fields := s.Type.Descriptor().Fields()
	s.Schema.Vars = []schema.Var{{Name: "whole.id", Path: []protoreflect.FieldDescriptor{fields.ByName("whole"), fields.ByName("id")}}}
	got, err := HiddenJSON(s.Schema, s.row("{whole: {id: a, open: b}}").Message, nil)
	if string(got) != `{"whole":{"id":"a","open":"[REDACTED]"}}` {
		t.Errorf("%s, %v", got, err)
	}
	if _, err := s.read("{whole: {id: %}}"); err == nil {
		t.Error("a placeholder is accepted in the key")
	}
}

func TestMistakesQuoteNoSecret(t *testing.T) {
	s := newSecretTable(t)
	for _, text := range []string{
		"key: hunter2!", "pin: hunter2", "pass_word: *hunter2", "pass_word: !hunter2", "{pass_word:hunter2}", "{pass_word: a,hunter2}",
		"pass_word: {hunter2}", "pass_word: 'hunter2", `{"pass_word": hunter2}`, "tokens: {hunter2: x}", "whole: {hunter2: x}",
		`any: {"@type": x/S, tokens: {hunter2: 1, hunter2: 1}}`, "{S: [], pass_word:hunter2}", "{$raw: aa, hunter2}",
	} {
		if _, err := s.read(text); err == nil || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestHiddenDiff(t *testing.T) {
	const hidden, inList = "[REDACTED]", `[{"pin":"[REDACTED]"}]`
	s := newSecretTable(t)
	before, after := s.row("{id: a, pin: 1, key: aQ, tokens: {a: 1}, list: [{pin: 1}]}"), s.row("{id: b, pin: 1, tokens: {b: 1}, list: [{pin: 2}]}")
	want := []Change{
		{"id", "a", "b", false, nil}, {"tokens", hidden, hidden, true, nil},
		{"list", inList, inList, true, nil}, {"key", hidden, "", true, nil},
	}
	if got := HiddenDiff(s.Schema, before.Message, after.Message, s.types); !slices.Equal(got, want) {
		t.Error(got)
	}
}

package foldvalidate_test

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
)

// itemWithRules has options with the numbers of protoc-gen-validate (old) and of protovalidate (new).
const itemWithRules = `
	import "google/protobuf/descriptor.proto";
	message Item {
		option (fold.v1.table) = {key: "item.{id}" validate: true};
		string id = 1;
		%s
	}
	message Part {
		Part inner = 1;
		string name = 2 [(old) = {}];
	}
	message Rules {}
	extend google.protobuf.FieldOptions {
		Rules old = 1071;
		Rules new = 1159;
	}
	extend google.protobuf.OneofOptions { bool old_required = 1071; }`

func TestIgnoredRulesCauseAWarning(t *testing.T) {
	v := validator(t)
	for _, c := range []struct {
		fields    string
		validator runtime.Validator
		want      string
	}{
		{"string a = 2 [(old) = {}]; string b = 3 [(old) = {}];", v, "fields=2 first=item.v1.Item.a"},
		{"map<string, Part> parts = 2;", v, "fields=1 first=item.v1.Part.name"},
		{"oneof choice { option (old_required) = true; string a = 2; }", v, "fields=1 first=item.v1.Item.choice"},
		{"string a = 2 [(old) = {}, (new) = {}];", v, ""},
		{"string a = 2;", v, ""},
		{"string a = 2 [(old) = {}];", rig.NoBad{}, ""},
	} {
		var logged testkit.Log
		o := runtime.Options{Validator: c.validator, Logger: slog.New(slog.NewTextHandler(&logged, nil))}
		b := runtime.NewBuilder(rig.NewLog(), openStore(t), o)
		_, err := rig.ItemOf(t, c.fields, fmt.Sprintf(itemWithRules, c.fields)).Register(b)
		testkit.Must(t, err)
		if got := logged.String(); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s logs %q, want %q", c.fields, got, c.want)
		}
	}
}

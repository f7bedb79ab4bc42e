package foldgen_test

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// parentCases are changes to a schema with the key token.{name...}, and code that must then be generated.
var parentCases = map[string]struct {
	key, option, more, parameter string
	want                         []string // none if there must be no prefix for a parent
}{
	"plain":         {want: []string{"func TokenUnder(parent string) TokenPrefix"}},
	"no tail":       {key: "token.{name}"},
	"host":          {option: `part: {name: "name" type: KEY_TYPE_HOST}`},
	"verbatim path": {option: `part: {name: "name" type: KEY_TYPE_PATH enc: ENCODING_VERBATIM}`},
	"no literal":    {key: "{name...}", option: "keys: KEYS_NATURAL", want: []string{`"name", parent, ".")`}},
	"parameter":     {key: "token.{parent}.{name...}", want: []string{"func TokenUnder(parent, parent_ string)"}},
	"bucket":        {option: `bucket: "token_under"`, want: []string{"func TokenUnder_(", "var TokenUnder ="}},
	"message":       {more: "message TokenUnder {}", parameter: "package_suffix=", want: []string{"func TokenUnder_("}},
	"message and bucket": {
		more: "message TokenUnder {}", parameter: "package_suffix=", option: `bucket: "token_under"`,
		want: []string{"func TokenUnder__(", "var TokenUnder_ ="},
	},
	"another table's prefix": {
		option: `go_name: "RowBy"`,
		more:   `message Row { option (fold.v1.table) = {key: "row.{under}.{id}"}; string under = 1; string id = 2; }`,
		want:   []string{"func RowByUnder(under string) RowPrefix", "func RowByUnder_(parent string) RowByPrefix"},
	},
	"import": {parameter: "Mt/v1/t.proto=example.com/t/v1;TokenUnder", want: []string{"func TokenUnder_("}},
}

func TestParentPrefixGivesWayToOtherNames(t *testing.T) {
	for name, c := range parentCases {
		t.Run(name, func(t *testing.T) {
			req, err := compile(sources{"t/v1/t.proto": `syntax = "proto3";
package t.v1;
import "fold/v1/options.proto";
option go_package = "example.com/t/v1;tv1";
option (fold.v1.file) = {bucket: "b"};
message Token {
  option (fold.v1.table) = {key: "` + cmp.Or(c.key, "token.{name...}") + `" ` + c.option + `};
  string name = 1;
  string parent = 2;
}
` + c.more})
			testkit.Must(t, err)
			req.Parameter = new(req.GetParameter() + "," + c.parameter)
			files, problems := generate(req)
			if problems != "" {
				t.Fatal(problems)
			}
			code := strings.Join(slices.Collect(maps.Values(files)), "")
			if c.want == nil && strings.Contains(code, "Under") {
				t.Error("there is a prefix for a parent")
			}
			for _, want := range c.want {
				if !strings.Contains(code, want) {
					t.Errorf("the code lacks %q", want)
				}
			}
			t.Run("compiles", func(t *testing.T) {
				testkit.Long(t)
				typeCheck(t, req, files)
			})
		})
	}
}

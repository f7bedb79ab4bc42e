package foldgen_test

import (
	"strings"
	"testing"

	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/foldgen"
)

func TestASecretInTheKeyIsAWarning(t *testing.T) {
	for fields, want := range map[string]string{
		"id = 1 [debug_redact = true];":                  "a.proto:2:1: fold: warning: key variable id of Row has debug_redact",
		"id = 1; string word = 2 [debug_redact = true];": "",
	} {
		req := mustCompile(t, sources{"a.proto": protoFile("example.com/a", strings.Replace(rowTable, "id = 1;", fields, 1))})
		req = with(req, "", "a.proto")
		if files, refusal := generate(req); len(files) == 0 {
			t.Errorf("%s: %s", fields, refusal)
		}
		if got, _, _ := strings.Cut(strings.Join(foldgen.Warnings(req), "\n"), ","); got != want {
			t.Errorf("%s: got %q, want %q", fields, got, want)
		}
	}
}

func TestMistakesOfASetupAreWarnings(t *testing.T) {
	const options, validate = "fold/v1/options.proto", "buf/validate/validate.proto"
	table := protoFile("example.com/a", rowTable)
	validated := sources{
		validate:  `syntax = "proto2"; package buf.validate; option go_package = "buf.build/gen/go/bufbuild/protovalidate/protocolbuffers/go/buf/validate";`,
		"a.proto": protoFile("example.com/a", `import "`+validate+`"; `+strings.Replace(rowTable, "key:", "validate: true key:", 1)),
	}
	for _, c := range []struct {
		files          sources
		params, second string // the file to generate beside a.proto
		want           string
	}{
		{files: sources{"a.proto": table}},
		{files: validated},
		{files: sources{"a.proto": table}, second: options, want: options + ": fold: warning: code is generated for this copy"},
		{files: validated, second: validate, want: validate + ": fold: warning: code is generated for this copy"},
		{files: validated, params: "M" + validate + "=example.com/gen/buf/validate", want: "resolves to Go package example.com/gen/buf/validate"},
		{
			files: sources{"a.proto": table, options: strings.Replace(optionsProto(), "bool validate = ", "bool earlier = ", 1)},
			want:  "older than the plugin, and lacks fold.v1.Table.validate\n    hint: go tool protoc-gen-fold generate",
		},
	} {
		req := with(mustCompile(t, c.files), c.params, strings.Fields("a.proto "+c.second)...)
		if got := foldgen.Warnings(req); len(got) != min(len(c.want), 1) || !strings.Contains(strings.Join(got, ""), c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestAnIndexedFieldWithTheEditionsPresenceIsAWarning(t *testing.T) {
	const edition, proto3 = `edition = "2023";`, `syntax = "proto3";`
	const warned = `a.proto:3:1: fold: warning: index "by_off" of Row finds no row in which off is unset`
	const table = `message Row { option (fold.v1.table) = ` +
		`{bucket: "b" key: "row.{id}" index: {name: "by_off" fields: "off"}}; string id = 1;` + "\n"
	for _, c := range []struct{ head, field, want string }{
		{edition, "bool off = 2;", warned},
		{edition, "bool off = 2 [features.field_presence = IMPLICIT];", ""},
		{edition, "bool off = 2 [features.field_presence = EXPLICIT];", ""},
		{edition + "option features.field_presence = IMPLICIT;", "bool off = 2;", ""},
		{edition, "oneof state { bool off = 2; }", ""},
		{edition, "map<bool, bool> off = 2;", ""},
		{edition, "string off = 2;", warned},
		{edition, "repeated string off = 2;", ""},
		{proto3, "optional bool off = 2;", ""},
	} {
		text := strings.Replace(protoFile("example.com/a", table+c.field+"}"), proto3, c.head, 1)
		req := with(mustCompile(t, sources{"a.proto": text}), "", "a.proto")
		if files, refusal := generate(req); len(files) == 0 {
			t.Errorf("%s: %s", c.field, refusal)
		}
		if got, _, _ := strings.Cut(strings.Join(foldgen.Warnings(req), "\n"), ","); got != c.want {
			t.Errorf("%s %s: got %q, want %q", c.head, c.field, got, c.want)
		}
	}
}

func TestEachKindOfIndexWarnsOfTheEditionsPresence(t *testing.T) {
	const implicit = "\n    hint: give the field [features.field_presence = IMPLICIT] to index unset as "
	const fields = `message In { string s = 1; string plain = 2 [features.field_presence = IMPLICIT]; string id = 3; }
		enum State { ACTIVE = 0; }
		string id = 1; In in = 2; string s = 3; bytes b = 4; sint32 n = 5; State state = 6;
		int32 port = 7 [default = 80];
		repeated In many = 8; string meant = 9 [features.field_presence = EXPLICIT];`
	for index, want := range map[string]string{
		`host: "s"`:                `skips the rows in which s is unset, instead of reading it as ""` + implicit + `""`,
		`path: "s"`:                "skips the rows in which s is unset",
		`cidr: "s"`:                "skips the rows in which s is unset",
		`fields: "b" unique: true`: `finds no row in which b is unset, not even by ""`,
		`fields: "state"`:          "not even by ACTIVE" + implicit + "ACTIVE",
		`fields: "in.s"`:           "finds no row in which in.s is unset",
		`fields: "many.s"`:         "finds no row in which many.s is unset",
		`order_by: "n"`:            "lists the rows in which n is unset first, and does not sort them as 0",
		`fields: "port"`:           "not even by 80\n    hint: set the field in every row",
		`fields: "in.plain"`:       "",
		`fields: ["in.id"]`:        "",
		`path: "meant"`:            "",
		`order_by: "meant"`:        "",
	} {
		table := `message Row { option (fold.v1.table) = {bucket: "b" key: "row.{id}.{in.id}" index: {name: "by_x" ` +
			index + "}};" + fields + "}"
		text := strings.Replace(protoFile("example.com/a", table), `syntax = "proto3";`, `edition = "2023";`, 1)
		req := with(mustCompile(t, sources{"a.proto": text}), "", "a.proto")
		if files, refusal := generate(req); len(files) == 0 {
			t.Errorf("%s: %s", index, refusal)
		}

		got := foldgen.Warnings(req)
		if len(got) != min(len(want), 1) || !strings.Contains(strings.Join(got, ""), want) {
			t.Errorf("%s: got %q, want %q", index, got, want)
		}
	}
}

func TestAnImplicitJSONNameIsAWarning(t *testing.T) {
	const filled, value = "value: CODEC_JSON bind: BIND_FILL", "value: CODEC_JSON_VALUE bind: BIND_FILL"
	const inner = "message In { int32 per_day = 1; In next = 2; }"
	for _, c := range []struct{ options, fields, want string }{
		{"", "int32 max_n = 2;", ""},
		{"value: CODEC_PROTOJSON", "int32 max_n = 2;", ""},
		{"value: CODEC_JSON", "int32 max_n = 2;", `writes row_id as "rowId", max_n as "maxN"` + "\n"},
		{filled, "int32 max_n = 2;", `to keep these names, add [json_name = "maxN"];`},
		{filled, `int32 max_n = 2 [json_name = "max_n"];`, ""},
		{filled, `int32 max_n = 2 [json_name = "maxN"];`, ""},
		{filled, "In a = 2; repeated In b = 3;", `writes In.per_day as "perDay"` + "\n"},
		{value, "map<string, In> by_name = 2;", `writes In.per_day as "perDay"` + "\n"},
		{value, "int32 max_n = 2;", ""},
	} {
		table := `message Row { option (fold.v1.table) = {bucket: "b" key: "row.{row_id}" ` + c.options +
			"}; string row_id = 1;" + c.fields + "}"
		req := with(mustCompile(t, sources{"a.proto": protoFile("example.com/a", table+inner)}), "", "a.proto")
		if files, refusal := generate(req); len(files) == 0 {
			t.Errorf("%s: %s", table, refusal)
		}

		got := foldgen.Warnings(req)
		if len(got) != min(len(c.want), 1) || !strings.Contains(strings.Join(got, ""), c.want) {
			t.Errorf("%s: got %q, want %q", table, got, c.want)
		}
	}
}

func TestJSONNamesOfImportedMessagesAreNoWarning(t *testing.T) {
	req := mustCompile(t, sources{
		"in.proto": protoFile("example.com/in", "message In { int32 per_day = 1; }"),
		"a.proto": protoFile("example.com/a", `import "in.proto"; message Row {
			option (fold.v1.table) = {bucket: "b" key: "row.{id}" value: CODEC_JSON}; string id = 1; In in = 2; }`),
	})

	if got := foldgen.Warnings(with(req, "", "a.proto")); len(got) != 0 {
		t.Errorf("with in.proto imported: got %q, want no warning", got)
	}
	if got := foldgen.Warnings(with(req, "", "in.proto", "a.proto")); len(got) != 1 {
		t.Errorf("with in.proto generated: got %q, want one warning", got)
	}
}

package foldgen_test

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/pluginpb"

	"github.com/typedfold/fold/internal/row/schema"
)

const rowTable = `message Row { option (fold.v1.table) = {bucket: "b" key: "row.{id}"}; string id = 1; }`

func protoFile(goPackage, body string) string {
	return fmt.Sprintf("syntax = \"proto3\"; import \"fold/v1/options.proto\"; option go_package = %q;\n%s", goPackage, body)
}

func mustCompile(t *testing.T, files sources) *pluginpb.CodeGeneratorRequest {
	t.Helper()
	req, err := compile(files)
	if err != nil {
		t.Fatal(err)
	}
	return req
}

// Each case is a table option in which @ stands for a mistake. The text that the hint offers replaces it.
func TestHintsWorkAsTyped(t *testing.T) {
	type mistake struct{ option, wrong, offer string }
	const key, quoted = `bucket: "b" key: "row.{id}" `, `"(.*)"`
	cases := []mistake{
		{`key: "row.{id}" @`, ``, `or (bucket: ".*")`},
		{`bucket: "b" @`, ``, `add (.*)`},
		{`bucket: "b" key: "row.{@}"`, `nodeId`, quoted},
		{`bucket: "b" key: "row.{@}"`, `host`, quoted},
		{`bucket: "b" key: "row.{@}"`, `id.x`, quoted},
		{`bucket: "b" key: "row.{region}" part: [@]`, ``, `part: (.*)`},
		{`bucket: "b" key: "row.{string}" part: [@]`, ``, `part: (.*)`},
		{key + `part: {name: "id" enc: @}`, `ENCODING_INT`, `allowed: (\w+)`},
		{key + `index: {@ fields: "spec.host"}`, ``, `add (.*)`},
		{key + `index: {name: "@" fields: "node_id"}`, `byNode`, quoted},
		{key + `index: {name: "x" @}`, `fields: "node_id, id"`, `write (.*)`},
		{key + `index: {name: "x" fields: "@"}`, `{node_id}`, quoted},
		{key + `index: {name: "x" fields: "@"}`, `spec`, quoted},
		{key + `index: {name: "x" fields: "@"}`, `choice`, quoted},
	}
	for _, pattern := range []string{
		"b:{id}", "a/{id}", "a:b:{id}:{node_id}", "v{id}", "a.{id}-{node_id}", "a.{id}x{node_id}y", "{id}", "{id}:x", "{node_id}.{id...}",
		"a..{id}.", "/a/{id...}", "a.${id}", "a.{ id }", "my row.{id}", "_kv.{id}",
	} {
		cases = append(cases, mistake{`bucket: "b" @`, `key: "` + pattern + `"`, `write (key: .*)`})
	}
	for _, c := range cases {
		run := func(text string) string {
			_, problems := generate(mustCompile(t, sources{"t.proto": protoFile("example.com/t", `message Row {
				option (fold.v1.table) = {`+strings.Replace(c.option, "@", text, 1)+`};
				double score = 1; oneof choice { float f = 7; string a = 2; } string id = 3; string node_id = 4; string string = 5;
				message Spec { string host = 1; } Spec spec = 6; }`)}))
			return problems
		}
		problems := run(c.wrong)
		offer := regexp.MustCompile(`hint: .*?` + c.offer).FindStringSubmatch(problems)
		if offer == nil {
			t.Errorf("%+v: no offer in %q", c, problems)
		} else if again := run(offer[1]); again != "" {
			t.Errorf("%+v:%s\nleads to:%s", c, problems, again)
		}
	}
}

func TestGoPackageThatCannotBeImported(t *testing.T) {
	for _, goPackage := range []string{"./pb", ".;pb", "./;pb", "../pb", "/pb", "pb/", "example.com//pb", "example.com/a b"} {
		req := mustCompile(t, sources{"t.proto": protoFile(goPackage, rowTable)})
		_, problems := generate(req)
		offer := regexp.MustCompile(`hint: .*go_package = "(.*)".*--fold_opt=(.*)\)`).FindStringSubmatch(problems)
		if offer == nil {
			t.Fatalf("%s: %q", goPackage, problems)
		}
		for _, fixed := range []*pluginpb.CodeGeneratorRequest{mustCompile(t, sources{"t.proto": protoFile(offer[1], rowTable)}), with(req, offer[2])} {
			if files, problems := generate(fixed); len(files) != 2 {
				t.Errorf("%s: the hint leads to %s", goPackage, problems)
			}
		}
	}
}

func TestFoldersAreVisibleToGo(t *testing.T) {
	for _, c := range [][3]string{{"type", "", "typefold"}, {"2fa", "", "x2fafold"}, {"type", "keep_underscore=true", "_typefold"}} {
		files, problems := generate(with(mustCompile(t, sources{"t.proto": protoFile("example.com/"+c[0], rowTable)}), c[1]))
		if !strings.Contains(files[c[2]+"/t.fold.go"], "\npackage "+c[2]+"\n") {
			t.Errorf("%q: %v%s", c, slices.Collect(maps.Keys(files)), problems)
		}
	}
}

func TestTwoFilesWithOneOutput(t *testing.T) {
	other := protoFile("example.com/t", strings.NewReplacer("Row", "Other", "row", "other").Replace(rowTable))
	for _, name := range []string{"b/common.proto", "b/Common.proto"} {
		_, problems := generate(with(mustCompile(t, sources{"a/common.proto": protoFile("example.com/t", rowTable), name: other}), "paths=import"))
		if !strings.HasPrefix(problems, "\n"+name+":1:") || !strings.Contains(problems, "a/common.proto") {
			t.Errorf("%s: %q", name, problems)
		}
	}
}

func TestCommentsComeThrough(t *testing.T) {
	for _, text := range []string{
		"می\u200cدارد.", "Team 👩\u200d👧.", "שורה\u200f 1.", "soft\u00adhyphen", strings.Repeat("経路", 70) + "。", strings.Repeat("word ", 60) + "end.",
		"Authorization of a tenant.", "# Heading", "- item",
	} {
		files, problems := generate(mustCompile(t, sources{"t.proto": protoFile("example.com/t", "// "+text+"\n//\n// Second.\n"+rowTable)}))
		if code := strings.ReplaceAll(files["tfold/t.fold.go"], "\n\t//", ""); !strings.Contains(code, ". "+text+"\n") {
			t.Errorf("%q is not in:\n%.900s%s", text, code, problems)
		}
	}
}

func TestOutdatedCopyOfOptionsIsRefused(t *testing.T) {
	files, problems := generate(mustCompile(t, sources{
		"t.proto":               protoFile("example.com/t", rowTable),
		"fold/v1/options.proto": strings.ReplaceAll(optionsProto(), fmt.Sprint(schema.OptionNumber), "50737"),
	}))
	const want = "outdated copy of fold/v1/options.proto\n    hint: run `go tool protoc-gen-fold generate`"
	if len(files) > 0 || !strings.Contains(problems, want) || strings.Count(problems, "hint:") != 1 {
		t.Errorf("got %d files and %q, want only %q", len(files), problems, want)
	}
}

// Foreign options with the old number change nothing, however they are imported.
func TestForeignOptionsAreIgnored(t *testing.T) {
	const foreign = `syntax = "proto3"; package acme; import "google/protobuf/descriptor.proto"; option go_package = "example.com/acme";
		message Owner { string team = 1; string center = 3; extend google.protobuf.MessageOptions { Owner owner = 50737; } }
		message Level { int32 n = 1; } extend google.protobuf.FieldOptions { Level level = 50737; }
		extend google.protobuf.FileOptions { string note = 50737; }`
	for _, table := range []string{rowTable, ""} {
		want, _ := generate(mustCompile(t, sources{"t.proto": protoFile("example.com/t", table)}))
		req := with(mustCompile(t, sources{
			"acme.proto": foreign,
			"all.proto":  `syntax = "proto3"; import public "acme.proto"; option go_package = "example.com/all";`,
			"t.proto": protoFile("example.com/t", `import "all.proto"; option (acme.note) = "words";
				message Plain { option (acme.Owner.owner) = {team: "billing" center: "c"}; string id = 1; }`+
				strings.Replace(table, "id = 1", "id = 1 [(acme.level).n = 2]", 1)),
		}), "", "t.proto")
		byOption := with(req, "")
		f := byOption.ProtoFile[len(byOption.ProtoFile)-1]
		f.Syntax, f.Edition, f.Dependency, f.OptionDependency = new("editions"), descriptorpb.Edition_EDITION_2024.Enum(), nil, f.Dependency
		f.Options.Features = &descriptorpb.FeatureSet{FieldPresence: descriptorpb.FeatureSet_IMPLICIT.Enum()}
		for i, req := range []*pluginpb.CodeGeneratorRequest{req, byOption} {
			if got, problems := generate(req); problems != "" || !maps.Equal(got, want) {
				t.Errorf("request %d with table %q: %v%s", i, table, got, problems)
			}
		}
	}
}

func TestHybridKeyUsesTheGetterOfBothBuilds(t *testing.T) {
	const table = `message Row { option (fold.v1.table) = {bucket: "b" key: "row.{name}"};
		optional string name = 1; bool has_name = 2; }`
	req := mustCompile(t, sources{"a.proto": protoFile("example.com/a", table)})
	files, refusal := generate(with(req, "default_api_level=API_HYBRID", "a.proto"))

	code := fmt.Sprint(files)
	if !strings.Contains(code, "m.GetName()") || strings.Contains(code, "Get_Name") {
		t.Errorf("got %s%s, want code that calls only GetName", refusal, code)
	}
}

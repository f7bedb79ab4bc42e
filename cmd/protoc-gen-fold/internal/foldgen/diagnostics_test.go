package foldgen_test

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/tools/txtar"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/runtime"
)

// TestDiagnosticsHaveHints: every diagnostic has a position and a hint.
func TestDiagnosticsHaveHints(t *testing.T) {
	cases, err := filepath.Glob(filepath.Join(testdata, "diagnostics", "*.txtar"))
	if err != nil || len(cases) < 50 {
		t.Fatalf("%d cases: %v", len(cases), err)
	}
	place := regexp.MustCompile(`^[a-z0-9_/]+\.proto:[1-9][0-9]*:[1-9][0-9]*: fold: .`)
	for _, path := range cases {
		archive, err := txtar.ParseFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range archive.Files {
			if f.Name != "diagnostics" {
				continue
			}
			lines := strings.Split(strings.TrimSuffix(string(f.Data), "\n"), "\n")
			if strings.HasPrefix(filepath.Base(path), "28_") && len(lines) == 1 {
				continue // of a parameter, which has no place
			}
			for i, line := range lines {
				if hint := strings.HasPrefix(line, "    hint: "); hint != (i%2 == 1) || !hint && !place.MatchString(line) || len(lines)%2 == 1 {
					t.Errorf("%s: line %d of the diagnostics: %q", filepath.Base(path), i+1, line)
				}
			}
		}
	}
}

// TestDiagnosticsOfMapEntries: an option can't be written there, but a compiler's own plugin can put it there.
func TestDiagnosticsOfMapEntries(t *testing.T) {
	req, err := compile(sources{"t/v1/t.proto": `syntax = "proto3";
package t.v1;
import "fold/v1/options.proto";
option go_package = "example.com/t/v1;tv1";
message Route {
  option (fold.v1.table) = {key: "route.{tenant}" bucket: "b"};
  string tenant = 1;
  map<string, string> labels = 2;
}
`})
	if err != nil {
		t.Fatal(err)
	}
	entry := req.ProtoFile[len(req.ProtoFile)-1].MessageType[0].NestedType[0]
	proto.SetExtension(entry.Options, foldv1.E_Table, &foldv1.Table{Key: "labels.{key}", Bucket: "b"})
	want := "\nt/v1/t.proto:5:1: fold: map entry LabelsEntry cannot be a table\n    hint: declare a message, and use it as the type of the map's values"
	if _, text := generate(req); text != want {
		t.Errorf("%s\nwant %s", text, want)
	}
}

// TestPositionsInLists: each element of a list in a nested option has its own position, in each syntax.
func TestPositionsInLists(t *testing.T) {
	for _, c := range []struct{ option, want string }{
		{`option (fold.v1.table) = {key: "route.{tenant}" index: {name: "x" fields: ["tenant", "nodeid"]}};`, "nodeid"},
		{`option (fold.v1.table) = {key: "route.{tenant}" index: {name: "x" fields: "tenant" fields: "nodeid"}};`, "nodeid"},
		{`option (fold.v1.table) = {key: "route.{tenant}" index: [{name: "y" fields: "node_id"}, {name: "x" fields: "nodeid"}]};`, "nodeid"},
		{`option (fold.v1.table).key = "route.{tenant}"; option (fold.v1.table).index = {name: "x" fields: ["tenant", "nodeid"]};`, "nodeid"},
		{`option (fold.v1.table) = {key: "route.{tenant}"}; option (fold.v1.table).index = {name: "x" fields: "nodeid"};`, "nodeid"},
		{`option (fold.v1.table) = {index: {name: "y" fields: "node_id"}}; option (fold.v1.table).key = "route.{nodeid}";`, "nodeid"},
		{`option (fold.v1.table).key = "route.{nodeid}";`, "nodeid"},
		{`option (fold.v1.table) = {key: "route.{tenant}" index: {name: "x" fields: 'nodeid'}};`, "nodeid"},
		{`option (fold.v1.table) = {key: "route.{tenant}" index: {name: "x" fields: "node\tid"}};`, `fields: "node\tid"`},
		{`option (fold.v1.table) = {key: "route.{tenant}" index: {name: "x" fields: "in.nodeid"}};`, "nodeid"},
		{`option (fold.v1.table) = {key: "route.{tenant}" also_read: [CODEC_PROTOJSON, CODEC_PROTO]};`, "CODEC_PROTO]"},
		{`option (fold.v1.table) = {key: "route.{tenant}" retired_index: ["a", "B"]};`, `"B"`},
	} {
		const head = `syntax = "proto3"; package t.v1; import "fold/v1/options.proto"; option go_package = "example.com/t/v1;tv1"; ` +
			`option (fold.v1.file) = {bucket: "b"}; message Route { string tenant = 1; string node_id = 2; message In { string id = 1; } In in = 3; `
		text := head + c.option + " }"
		req, err := compile(sources{"t/v1/t.proto": text})
		if err != nil {
			t.Fatal(err)
		}
		_, got := generate(req)
		m := regexp.MustCompile(`^\nt/v1/t\.proto:1:([0-9]+): `).FindStringSubmatch(got)
		if m == nil || strings.Count(got, ": fold: ") != 1 {
			t.Errorf("%s: not one diagnostic in line 1:%s", c.option, got)
			continue
		}
		column := 0
		for _, digit := range m[1] {
			column = column*10 + int(digit-'0')
		}
		if at := text[column-1:]; !strings.HasPrefix(at, c.want) {
			t.Errorf("%s: points to %.20q, want %q:%s", c.option, at, c.want, got)
		}
	}
}

// TestDiagnosticsOfLegalSchemas: what only looks wrong is generated. A validator may need no rules in the schema.
func TestDiagnosticsOfLegalSchemas(t *testing.T) {
	for _, option := range []string{
		`validate: true`, `value: CODEC_PROTOJSON`, `also_read: CODEC_PROTOJSON`, `retired_index: "by_node"`,
		`index: {name: "by_tenant" fields: "tenant" unique: true}`, `index: {name: "by_all" fields: ["node_id", "tenant", "tags"]}`,
	} {
		req, err := compile(sources{"t/v1/t.proto": `syntax = "proto3"; package t.v1; import "fold/v1/options.proto"; option go_package = "example.com/t/v1;tv1";
			message Route { option (fold.v1.table) = {key: "route.{tenant}.{node_id}" bucket: "b" ` + option + `}; string tenant = 1; string node_id = 2; repeated string tags = 3; }`})
		if err != nil {
			t.Fatal(err)
		}
		if files, text := generate(req); text != "" || len(files) != 2 {
			t.Errorf("%s: %d files, %s", option, len(files), text)
		}
	}
}

// TestIndexMethodsAreFree: the methods of an index, which begin ListBy, CountBy and GetBy, hide none of a table's own, so
// no name of an index has to be refused for it.
func TestIndexMethodsAreFree(t *testing.T) {
	for _, typ := range []reflect.Type{
		reflect.TypeFor[*runtime.Table[noKey, *descriptorpb.FileOptions]](), reflect.TypeFor[*runtime.UnorderedTable[noKey, *descriptorpb.FileOptions]](),
	} {
		if typ.NumMethod() < 10 {
			t.Fatalf("%v has %d methods", typ, typ.NumMethod())
		}
		for method := range typ.Methods() {
			if name := method.Name; regexp.MustCompile(`^(List|Count|Get|Match|Peek|PeekAll)By[A-Z0-9]`).MatchString(name) {
				t.Errorf("%v has method %s, which an index could have", typ, name)
			}
		}
	}
}

type noKey struct{}

func (noKey) AppendKey(b []byte) ([]byte, error) { return b, nil }

// TestDocs generates code from the schemas in the documents. A block that is only an option is wrapped in a message.
func TestDocs(t *testing.T) {
	var text []byte
	for _, page := range []string{"reference/encodings.md", "guides/adopting.md", "guides/schema.md"} {
		b, err := os.ReadFile(filepath.Join(root, "docs", page))
		if err != nil {
			t.Fatal(err)
		}
		text = append(text, b...)
	}
	blocks := regexp.MustCompile("(?s)```(?:proto|text)\n(.*?)```").FindAllStringSubmatch(string(text), -1)
	schemas := 0
	for _, block := range blocks {
		schema := block[1]
		if !strings.Contains(schema, "(fold.v1.table)") {
			continue
		}
		schemas++
		if strings.HasPrefix(schema, "option ") {
			schema = "message Route { " + schema + `
				string tenant = 1; string domain = 2; string node_id = 3; Spec spec = 4; repeated string tags = 5; bytes cert_sha256 = 6;
				int64 created_at = 7; message Spec { string region = 1; } }`
		}
		if !strings.HasPrefix(schema, "syntax") {
			schema = `syntax = "proto3"; package t.v1; import "fold/v1/options.proto"; option go_package = "example.com/t/v1;tv1";
				option (fold.v1.file) = {bucket: "edge"}; ` + schema
		}
		req, err := compile(sources{"t/v1/t.proto": schema})
		if err != nil {
			t.Errorf("%s\n%v", block[1], err)
			continue
		}
		if files, text := generate(req); text != "" || len(files) == 0 {
			t.Errorf("%s\n%d files, %s", block[1], len(files), text)
		}
	}
	if schemas < 4 {
		t.Errorf("%d schemas, want at least 4", schemas)
	}
}

func TestChangedCopyOfTheOptions(t *testing.T) {
	options, err := os.ReadFile("../../../../proto/fold/v1/options.proto")
	if err != nil {
		t.Fatal(err)
	}
	for _, number := range []string{"417305737", "50737", "60001"} {
		copied := strings.NewReplacer("package fold.v1;", "package acme;", "417305737", number, "fold/gen/go/fold/v1;foldv1", "acme").Replace(string(options))
		req, err := compile(sources{"acme/tables.proto": copied, "t/v1/t.proto": `syntax = "proto3";
package t.v1;
import "acme/tables.proto";
option go_package = "example.com/t/v1;tv1";
message Other {}
message Route {
  option (acme.table) = {key: "route.{id}" bucket: "b"};
  string id = 1;
}`})
		if err != nil {
			t.Fatal(err)
		}
		if _, got := generate(req); !strings.HasPrefix(got, "\nt/v1/t.proto:7:3: fold: message Route is not a table: its option (acme.table)") || strings.Count(got, "hint:") != 1 {
			t.Errorf("number %s: %s", number, got)
		}
	}
}

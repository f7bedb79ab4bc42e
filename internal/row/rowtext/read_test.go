package rowtext

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/typedfold/fold/internal/row/schema"
)

const testProto = `syntax = "proto3";
import "google/protobuf/any.proto";
import "google/protobuf/duration.proto";
import "google/protobuf/struct.proto";
import "google/protobuf/timestamp.proto";
import "google/protobuf/wrappers.proto";
enum Color { NONE = 0; RED = 1; }
message T {
  string id = 1; string node_id = 2; bool up = 3; uint32 port = 4; int64 low = 5; uint64 high = 6; double share = 7;
  bytes data = 8; Color color = 9; repeated string tags = 10; map<string, string> labels = 11; repeated T more = 12;
  oneof choice { string a = 13; string b = 14; }
  google.protobuf.Duration wait = 15; google.protobuf.Timestamp at = 16; google.protobuf.Value free = 17;
  google.protobuf.StringValue note = 18; map<int32, T> numbered = 19; google.protobuf.Any any = 20;
}`

// testTables has T, whose key is its field id, and K, whose key is the key-only variable zone.
type testTables map[string]Table

func newTables(t testing.TB) testTables {
	source := &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(map[string]string{"t.proto": testProto})}
	files, err := (&protocompile.Compiler{Resolver: protocompile.WithStandardImports(source)}).Compile(t.Context(), "t.proto")
	if err != nil {
		t.Fatal(err)
	}
	md := files[0].Messages().Get(0)
	id := schema.Var{Name: "id", Path: []protoreflect.FieldDescriptor{md.Fields().Get(0)}}
	zone := schema.Var{Name: "zone"}
	return testTables{
		"T": {&schema.Table{Message: "T", Vars: []schema.Var{id}}, dynamicpb.NewMessageType(md), false, nil},
		"K": {&schema.Table{Message: "K", Vars: []schema.Var{zone}}, dynamicpb.NewMessageType(md), false, nil},
	}
}

func (ts testTables) reader(each func(Row) error) *Reader {
	return &Reader{Each: each, Find: func(name string) (Table, error) {
		if t, ok := ts[name]; ok {
			return t, nil
		}
		return Table{}, errors.New("no such table")
	}}
}

// convert reads a text, and prints its rows.
func (ts testTables) convert(text string, f Format) (string, error) {
	var out strings.Builder
	p := NewPrinter(&out, f, nil)
	r := ts.reader(p.Print)
	r.Read("f", strings.NewReader(text))
	err := errors.Join(r.Err(), p.Close())
	return out.String(), err
}

var sameRows = []string{
	"# routes\nT:\n  - id: é # first\n    node_id: n\n\n  - id: 'b'\n",
	"T:\n- {id: é, nodeId: \"n\"}\nT:\n- id: b",
	"%YAML 1.2\n---\n$table: T\nid: é\nnode_id: n\n...\n--- # next\nT: {id: b}\n---\n",
	"- &first {$table: T, id: é, node_id: n}\n- <<: *first\n  id: >-\n    b\n  node_id: ~\n",
	"{T: [{id: é, node_id: n}, {id: b}]}",
	`{"$table":"T","id":"\u00e9","node_id":"n"}` + "\n\n# next\n" + `{"id":"b","$table":"T"}`,
	"// routes\n[\n\t" + `{"$table": "T", "id": "é", "node_id": "n"},` + "\n" + `{"T": [{"id": "b", "port": null,}]},` + "\n]\n",
}

func TestFormsAndEncodings(t *testing.T) {
	ts := newTables(t)
	const want = `{"$table":"T","id":"é","node_id":"n"}` + "\n" + `{"$table":"T","id":"b"}` + "\n"
	for _, text := range sameRows {
		windows := "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n")
		little, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune(windows)))
		big, _ := binary.Append(nil, binary.BigEndian, utf16.Encode([]rune(windows)))
		for _, saved := range []string{text, windows, string(little), string(big), strings.ReplaceAll(text, "\n", "\r")} {
			if got, err := ts.convert(saved, JSONLines); got != want || err != nil {
				t.Errorf("%q gives %s%v", saved, got, err)
			}
		}
	}
}

var valueCases = [][2]string{
	{"tags: [no, 010, 1.10, 0x1F, 1e3, 2030-01-01, 'null', 12:30]", `"tags":["no","010","1.10","0x1F","1e3","2030-01-01","null","12:30"]`},
	{"low: -9223372036854775808\nhigh: 18446744073709551615", `"low":"-9223372036854775808","high":"18446744073709551615"`},
	{"up: Yes\nport: 1_000\nshare: -.inf", `"up":true,"port":1000,"share":"-Infinity"`},
	{"data: _w\ncolor: 1", `"data":"/w==","color":"RED"`},
	{"labels:\n  no: off\n  null: ''", `"labels":{"no":"off","null":""}`},
	{"wait: 1m30s\nat: 2030-01-01T01:00:00+01:00\nnote: 1.10", `"wait":"90s","at":"2030-01-01T00:00:00Z","note":"1.10"`},
	{"free: [1, '1', no, 010, {x: ~}, []]", `"free":[1,"1","no","010",{"x":null},[]]`},
	{"more:\n- tags:\n  - x\n- {}\nnumbered: {-1: {a: ''}}", `"more":[{"tags":["x"]},{}],"numbered":{"-1":{"a":""}}`},
	{`id: "\e[2J\u202e\x9b"`, `"id":"\u001b[2J\u202e\u009b"`},
	{"free: [True, FALSE, 'True', tRUE, .5, -.5, .x]", `"free":[true,false,"True","tRUE",0.5,-0.5,".x"]`},
	{"any: {'@type': a/google.protobuf.Duration, value: 5m}", `"any":{"@type":"a/google.protobuf.Duration","value":"300s"}`},
	{"any: {'@type': a/google.protobuf.FieldDescriptorProto, name: 1.10, proto3_optional: yes}",
		`"any":{"@type":"a/google.protobuf.FieldDescriptorProto","name":"1.10","proto3_optional":true}`},
	{"$delete: true", `"$delete":true`},
	{"$revision: 7", `"$revision":"7"`},
	{"$raw: ''\n$ttl: 0", `"$raw":"","$ttl":"0s"`},
	{"$raw: ''\n$content_type: x\n$ttl: 90s", `"$raw":"","$content_type":"x","$ttl":"1m30s"`},
}

func TestValues(t *testing.T) {
	ts := newTables(t)
	for _, c := range valueCases {
		got, err := ts.convert("$table: K\nzone: 007\n"+c[0], JSONLines)
		if want := `{"$table":"K","zone":"007",` + c[1] + "}\n"; got != want || err != nil {
			t.Errorf("%q gives %s%v", c[0], got, err)
		}
	}
}

func TestMistakes(t *testing.T) {
	ts := newTables(t)
	bomb := "a0: &a0 [x, x]\n"
	for i := range 60 {
		bomb += fmt.Sprintf("a%d: &a%[1]d [*a%d, *a%[2]d]\n", i+1, i)
	}
	for text, want := range map[string][]string{
		"T:\n- id: a\n  port: 010\n  prot: 1\n- up: 2\n  more:\n  - high: 18446744073709551616\n": {
			"f:3: port: a leading zero", "f:4: prot: T has no such field", "f:5: id: missing", "f:5: up: expected true", "f:7: more[0].high: expected a whole",
		},
		"T:\n  id: a\n  id: b\n  node_id: x\n  nodeId: x\n  a: x\n  b: x\n  numbered: {1: {}, +1: {}}": {
			"f:3: id: given twice, also on line 2", "f:5: nodeId: given twice", "f:7: b: a is set too", "f:8: numbered.+1: given twice",
		},
		"T:\n  id: *.example\n---\nU: []\n---\nid: a\n---\nK: {}": {"f:2: invalid YAML", "f:4: no such table", "f:6: the row names no table", "f:8: zone: missing"},
		`{"T":{"id":"a"}` + "\n" + `{"T":{"id":1}}` + "\n" + `{"T":{"id":"\ud800"}}` + "\n" + `{"T":{"id":"a","low":1e18}}`: {
			"f:1: invalid JSON", "f:2: id: expected text", "f:3: invalid JSON", "f:4: low: expected a whole",
		},
		`[{"T":{"id":"a"}},`:                      {"the text ends"},
		"T: {id: a, free: 9007199254740993}":      {"free: the number would lose digits"},
		"T: {id: !secret a}":                      {"tags are not supported"},
		"T: {id: a, $raw: '', port: 1}":           {"port: a row with $raw has no fields"},
		"T: {$table: K, zone: a}":                 {"listed under T"},
		"T:\n  id: caf\xe9":                       {"f:2: the text is not UTF-8"},
		"T\x00:\x00":                              {"UTF-16"},
		"T:\n  id:\u00a0a\n  up: true":            {"no-break spaces"},
		"T: {id: a, lables: {}, color: red}":      {"did you mean labels?", "did you mean RED?"},
		bomb:                                      {"aliases add more than the limit"},
		"T: &a [*a]":                              {"limit of 100 levels"},
		strings.Repeat("[", 1e6):                  {"limit of 100 levels"},
		strings.Repeat("- ", 1e6):                 {"limit of 100 levels"},
		"T: [" + strings.Repeat(",", maxValues+1): {"limit of 5000000 values"},
	} {
		_, err := ts.convert(text, JSONLines)
		got, _ := errors.AsType[*Mistakes](err)
		if got == nil || !slices.EqualFunc(got.List, want, func(m Mistake, part string) bool { return strings.Contains(m.String(), part) }) {
			t.Errorf("%.200q: got %v\nwant %q", text, err, want)
		}
	}
}

func TestAnotherFormatNamesThoseThatAreRead(t *testing.T) {
	ts := newTables(t)
	namesFormats := func(name, text string) bool {
		r := ts.reader(func(Row) error { return nil })
		r.Default = "T"
		r.Read(name, strings.NewReader(text))
		return strings.Count(fmt.Sprint(r.Err()), "YAML, JSON and JSON lines") == 1
	}
	for _, text := range []string{
		"id,port\na,80\n", `"id","port"` + "\n" + `"a","80"`, "id;note\na;see: b\n", "id\tport\na\t80\n", "id,port\ncaf\xe9,80\n",
		"[[T]]\nid = \"a\"\n", "[T]\nid = 'a'\n", "id = \"a\"\n", "<?xml version=\"1.0\"?>\n<T><id>a</id></T>\n", "PK\x03\x04\x00\x00",
	} {
		if !namesFormats("stdin", text) {
			t.Errorf("%q does not name the formats", text)
		}
	}
	if !namesFormats("f.csv", "a,see: b\n") || !namesFormats("f.yaml", "id,port\na,80\n") {
		t.Error("a file in CSV does not name the formats")
	}
	if namesFormats("stdin", "prot: 80") || namesFormats("f.yaml", "id: 'open") {
		t.Error("a mistake in YAML names the formats")
	}
}

func TestAMistakeInYAMLHasItsLine(t *testing.T) {
	ts, rows := newTables(t), strings.Repeat("  - id: a\n    port: 80\n", 150)
	for _, line := range []string{
		"   up: true", "     up: true", " - id: b", "\tup: true", "    up true", "    up:true", "    a: *nowhere", "    a: 'open", "    a: b: c",
		"    a: @b", `    a: "\q"`, "    a: \x01", "    tags: [a, b}", "    tags: [a, b", "    any: {'@type': a/google.protobuf.FileOptions, x: 1}",
	} {
		_, err := ts.convert("# rows\n---\nT:\n"+rows+line+"\n"+rows, JSONLines)
		if text := fmt.Sprint(err); !strings.Contains(text, "f:304: ") && !strings.Contains(text, "opens on line 304") {
			t.Errorf("%q on line 304: %v", line, err)
		}
	}
}

func TestAnOpenQuoteIsNotBlamedOnTheNextOne(t *testing.T) {
	ts, rows := newTables(t), strings.Repeat("  - id: a\n    port: 80\n", 150)
	for _, quote := range []string{`"`, `'`} {
		text := strings.ReplaceAll("---\nT:\n  - id: ?open\n"+rows+"  - id: ?closed?\n", "?", quote)
		if _, err := ts.convert(text, JSONLines); !strings.Contains(fmt.Sprint(err), "f:3: invalid YAML: the quote on this line is still open on line 304") {
			t.Errorf("%s: %v", quote, err)
		}
	}
}

func TestErrorsOfFieldsHaveTheirLines(t *testing.T) {
	bad := errors.New("bad")
	r := newTables(t).reader(func(Row) error { return errors.Join(&FieldError{"more[1].node_id", bad}, &FieldError{"up", bad}) })
	r.Partial = r.Each
	r.Read("f", strings.NewReader("T:\n- id: a\n  more:\n  - {}\n  - id: b\n    nodeId: c\n- id: b\n  up: 2\n  more: []"))
	const want = "4 mistakes:\nf:6: more[1].node_id: bad\nf:2: up: bad\nf:8: up: expected true or false\nf:9: more[1].node_id: bad"
	if got := fmt.Sprint(r.Err()); got != want {
		t.Error(got)
	}
}

func TestFolderAccountsForEveryFile(t *testing.T) {
	ts := newTables(t)
	t.Chdir(t.TempDir())
	err := errors.Join(os.MkdirAll("d/module", 0o700), os.Mkdir("outside", 0o700))
	for _, name := range []string{"d/a.YML", "outside/b.json", "d/c.yaml.txt", "d/.d.yaml", "d/README.md", "d/huge.json", "d/empty.yaml"} {
		err = errors.Join(err, os.WriteFile(name, fmt.Appendf(nil, `{"T":{"id":%q}}`, name), 0o600))
	}
	err = errors.Join(err, os.Truncate("d/huge.json", MaxFileBytes+1), os.Truncate("d/empty.yaml", 0),
		os.Symlink("../outside", "d/link"), os.Symlink(".", "d/loop"), os.Symlink("gone", "d/broken"))
	if err != nil {
		t.Fatal(err)
	}
	var read, failed []string
	r := ts.reader(func(row Row) error { read = append(read, row.File); return nil })
	r.ReadPath("d")
	r.ReadPath("d/a.YML")
	for _, m := range r.mistakes.List {
		failed = append(failed, m.File)
	}
	const want = "[d/a.YML d/link/b.json] [d/.d.yaml d/c.yaml.txt] [d/empty.yaml d/module] [d/broken d/huge.json]"
	if got := filepath.ToSlash(fmt.Sprint(read, r.Skipped, r.Empty, failed)); got != want {
		t.Error(got)
	}
}

func TestEncodedRowsKeepTheirOrder(t *testing.T) {
	last := 0
	r := newTables(t).reader(func(row Row) error {
		if row.Line != last+2 || row.Key != fmt.Sprint(row.Line) {
			t.Fatalf("line %d with key %q follows line %d", row.Line, row.Key, last)
		}
		last = row.Line
		return nil
	})
	r.Encode = func(row *Row) error {
		row.Key = fmt.Sprint(row.Line)
		return nil
	}
	const pairs = batchRows + 1
	r.Read("f", strings.NewReader("T:\n"+strings.Repeat("- id: a\n- up: true\n", pairs)))
	if last != 2*pairs || r.mistakes.Count != pairs || len(r.mistakes.List) != maxMistakes {
		t.Errorf("last line %d, %d mistakes, %d listed", last, r.mistakes.Count, len(r.mistakes.List))
	}
}

func TestDiff(t *testing.T) {
	var rows []Row
	r := newTables(t).reader(func(row Row) error { rows = append(rows, row); return nil })
	r.Read("f", strings.NewReader("T:\n- {id: a, up: true, labels: {x: 1, y: 2}, free: 1}\n"+
		"- {id: a, port: 1, labels: {x: 1, y: \"\\t\"}, free: '1'}"))
	want := []Change{
		{Field: "port", New: "1"}, {Field: "labels.y", Old: "2", New: `"\t"`},
		{Field: "free", Old: "1", New: `"1"`}, {Field: "up", Old: "true"},
	}
	if got := Diff(rows[0].Message, rows[1].Message, nil); !slices.Equal(got, want) {
		t.Error(got)
	}
}

func TestAFolderFromAConfigMapReadsLikeThePlainOne(t *testing.T) {
	t.Chdir(t.TempDir())
	err := errors.Join(os.MkdirAll("rows/..2026_01_01", 0o700), os.Symlink("..2026_01_01", "rows/..data"))
	for _, name := range []string{"README.md", "notes.txt", "a.yaml"} {
		err = errors.Join(err, os.WriteFile("rows/..data/"+name, []byte(`{"T":{"id":"a"}}`), 0o600))
		err = errors.Join(err, os.Symlink("..data/"+name, "rows/"+name))
	}
	if err != nil {
		t.Fatal(err)
	}
	var read []string
	r := newTables(t).reader(func(row Row) error { read = append(read, row.File); return nil })
	r.ReadPath("rows")
	if got, want := filepath.ToSlash(fmt.Sprint(read, r.Skipped)), "[rows/a.yaml] [rows/notes.txt]"; got != want {
		t.Errorf("read and skipped: %s, want %s", got, want)
	}
}

package index

import (
	"strings"
	"testing"

	"github.com/bufbuild/protocompile"
	"golang.org/x/net/idna"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/sys/casefold"
	"github.com/typedfold/fold/internal/testkit"
)

// tableWith compiles a table that has one index.
func tableWith(t *testing.T, index string) *Table {
	t.Helper()

	source := `syntax = "proto3"; package t;
		import "fold/v1/options.proto";
		import "google/protobuf/timestamp.proto";
		message Row {
			option (fold.v1.table) = {bucket: "b" key: "row.{a}.{b}" index: {name: "by" ` + index + `}};
			string a = 1; string b = 2; string text = 3; repeated string list = 4; map<string, string> labels = 5;
			int32 n = 6; bool on = 7; bytes raw = 8; google.protobuf.Timestamp at = 9;
		}`
	sources := protocompile.SourceAccessorFromMap(map[string]string{"t.proto": source})
	compiler := protocompile.Compiler{Resolver: protocompile.CompositeResolver{
		&protocompile.SourceResolver{Accessor: sources},
		protocompile.ResolverFunc(func(path string) (protocompile.SearchResult, error) {
			file, err := protoregistry.GlobalFiles.FindFileByPath(path)
			return protocompile.SearchResult{Desc: file}, err
		}),
	}}
	row := testkit.Value(compiler.Compile(t.Context(), "t.proto"))[0].Messages().Get(0)
	codec := testkit.Value(rowcodec.Compile(dynamicpb.NewMessageType(row)))
	return testkit.Value(Compile(codec, nil))
}

// entriesOf returns the entries of the row with key row.x.y, given in the text format, on a line each.
func entriesOf(t *testing.T, x *Table, text string) string {
	t.Helper()

	m := x.codec.Message.New().Interface()
	testkit.Must(t, prototext.Unmarshal([]byte(`a: "x" b: "y" `+text), m))
	row := rowcodec.Row{Exists: true, Value: testkit.Value(proto.Marshal(m))}

	var set entrySet
	x.entries(&set, new(rowcodec.Scratch), "row.x.y", &row)

	var entries string
	for i := range set.len() {
		entries += string(set.at(i)) + "\n"
	}
	return entries
}

func TestFormatOfEntries(t *testing.T) {
	// The space of an index with hosts depends on the toolchain's version of Unicode.
	hostSpace := map[string]string{"15.0.0": "C67D3EF5E96414E0", "17.0.0": "36F44766EDE4F63C"}[idna.UnicodeVersion]
	longest := strings.Repeat("a", 4096)

	for _, c := range []struct {
		name, index, row string
		space            string   // 8 bytes of the BLAKE3 of the message's name and the index's definition
		tokens           []string // of each entry
	}{
		{"plain", `fields: "text"`, `text: "a.b"`, "B62A71A9F56A07E1", []string{"a/2Eb"}},
		{"unique", `fields: "text" unique: true`, `text: "a"`, "B62A71A9F56A07E1", []string{"a"}},
		{"longest token", `fields: "text"`, `text: "` + longest + `"`, "B62A71A9F56A07E1", []string{longest}},
		{
			"hashed token", `fields: "text"`, `text: "a` + longest + `"`, "B62A71A9F56A07E1",
			[]string{"#480623959a661b81089a7b003d4a6206965e06fba7c95f77a984a4dcb774c978"}, // BLAKE3
		},
		{
			"several fields", `fields: ["n", "on", "raw"]`, `n: -2 on: true raw: "\x01"`, "F40A8139D539B822",
			[]string{"nz7\x00" + "1\x00" + "01"},
		},
		{"repeated", `fields: "list"`, `list: ["b", "a", "b"]`, "47DF78587E6DC242", []string{"a", "b"}},
		{"map", `fields: "labels"`, `labels {key: "k" value: "v"}`, "93705B2C459273CD", []string{"k\x00v"}},
		{
			"ordered", `fields: "a" order_by: "at"`, `at {seconds: 1 nanos: 2}`, "1051EADE6F69CFC9",
			[]string{"x\x00" + "pa1000000002"},
		},
		{"unset order", `fields: "a" order_by: "at"`, ``, "1051EADE6F69CFC9", []string{"x\x00"}},
		{"long order", `order_by: "text"`, `text: "` + longest + `"`, "C8440CFAB7B3E918", []string{longest[:256]}},
		{
			"host", `host: "list"`, `list: ["*", "*.Bücher.de", "a.example.com", "192.0.2.1", "2001:db8::1"]`,
			hostSpace, []string{"", "[192.0.2.1$", "[2001:db8::1$", "com.example.a$", "de.xn--bcher-kva."},
		},
		{
			"path", `path: "list"`, `list: ["/", "/a/b", "=/", "=/a", "=/a/"]`, "8B3C00E81A34FEB7",
			[]string{"/", "//", "/a/./", "/a//", "/a/b/"},
		},
		{
			"CIDR", `cidr: "list"`, `list: ["10.0.0.0/8", "2000::/3"]`, "2573CD52AD9D9B69",
			[]string{"400001010", "6001"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			var want string
			for _, tokens := range c.tokens {
				want += "irow\x00" + c.space + "\x00" + tokens + "\x00" + "x\x00y" + "\n"
			}

			x := tableWith(t, c.index)
			testkit.Released(t, "an index's entries", entriesOf(t, x, c.row), want)
			testkit.Released(t, "an index's mark", x.mark(&x.list[0]), "M.index.t.Row."+c.space)
		})
	}
}

func TestFormatOfFoldedEntries(t *testing.T) {
	if casefold.UnicodeVersion != "17.0.0" {
		t.Fatalf("got Unicode %s, want 17.0.0; another version changes the key spaces", casefold.UnicodeVersion)
	}

	for _, c := range []struct {
		index, row, definition, space string
		tokens                        []string // of each entry
	}{
		{
			`fields: "text"`, `text: "A.Zß"`, "text(3) string ESC ignoring case",
			"30F6E0797A7924DA", []string{"a/2Ez-ss"},
		},
		{
			`fields: "text"`, `text: "` + strings.Repeat("A", 4097) + `"`, "text(3) string ESC ignoring case",
			"30F6E0797A7924DA", []string{"#480623959a661b81089a7b003d4a6206965e06fba7c95f77a984a4dcb774c978"},
		},
		{
			`fields: "list"`, `list: ["É", "A", "é"]`, "list(4) repeated string ESC ignoring case",
			"DD3F5810033E8E84", []string{"a", "zC3zA9"},
		},
		{
			`fields: ["a", "raw"] order_by: "text"`, `raw: "A" text: "B"`,
			"a(1) string ESC ignoring case, raw(8) bytes HEX, order by text(3) string ESC",
			"1ED7F6724BB38909", []string{"x\x00" + "41\x00" + "B"},
		},
	} {
		var want string
		for _, tokens := range c.tokens {
			want += "irow\x00" + c.space + "\x00" + tokens + "\x00" + "x\x00y" + "\n"
		}

		x := tableWith(t, c.index+" ignore_case: true")
		testkit.Released(t, "the definition of "+c.index, x.list[0].Definition(), c.definition)
		testkit.Released(t, "the entries of "+c.index, entriesOf(t, x, c.row), want)
	}
}

// Another list for the same indexes would make each store build its row file again.
func TestFormatOfGroups(t *testing.T) {
	for index, want := range map[string]string{ // the number of tokens that name a group, and of all tokens
		`fields: "text"`:                        "",
		`fields: "a" cidr: "text"`:              "",
		`fields: ["text", "n"] unique: true`:    "\x02\x02",
		`path: "text"`:                          "\x01\x01",
		`fields: "a" host: "list" path: "text"`: "\x02\x03",
	} {
		x := tableWith(t, index)
		if want != "" {
			want += "\x16irow\x00" + x.list[0].space + "\x00" + "\x05drow\x00"
		}
		testkit.Released(t, "the groups of "+index, groupsOf([]*Table{x}).Record(), want)
	}
}

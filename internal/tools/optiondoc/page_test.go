package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bufbuild/protocompile"
	"github.com/google/go-cmp/cmp"
)

// TestPageIsCurrent compares docs/reference/options.md with the comments of options.proto as they are now.
func TestPageIsCurrent(t *testing.T) {
	have, err := os.ReadFile("../../../docs/reference/options.md")
	if err != nil {
		t.Fatal(err)
	}
	out := filepath.Join(t.TempDir(), "options.md")
	if err := run("../../../proto", out); err != nil {
		t.Fatal(err)
	}
	want, err := os.ReadFile(out)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(string(want), string(have)); d != "" {
		t.Errorf("docs/reference/options.md is not what options.proto says; run make generate. -want +have:\n%s", d)
	}
}

// TestPageOf: every option appears with its type, names are formatted as code, and a missing comment is an error.
// Options with the same effect share a row in the table of changes.
func TestPageOf(t *testing.T) {
	const head = "// About the file.\n//\n// Rules:\n//\n//   - ONE: a rule\n//     of two lines.\nsyntax = \"proto3\"; package fold.v1; import \"google/protobuf/descriptor.proto\";\n"
	const rest = `
extend google.protobuf.MessageOptions {
  // Makes a
  // table.
  Table table = 50737;
}
// Table has ` + "`one_thing`" + `. See docs/guides/schema.md.
message Table {
  // The kinds, [a-z_]+ as by_kind | {x...}.
  //
  // Default: KIND_ONE, of
  // one_thing.
  // If you change it: "ONE".
  repeated Kind one_thing = 7;
  // A name.
  //
  // Default: none.
  // If you change it: nothing
  // happens.
  string name = 8;
  // A size.
  //
  // Default: 0.
  // If you change it: nothing happens.
  uint32 size = 9;
}
// Kind is a kind.
enum Kind {
  // None | all.
  KIND_UNSPECIFIED = 0;
  // One, a fold.Time.
  KIND_ONE = 1;
}`
	got, err := pageText(head + rest)
	if err != nil {
		t.Fatal(err)
	}
	const want = `
## Where options go

| Option | On | Meaning |
|---|---|---|
| ` + "`(fold.v1.table)`" + `, [Table](#table) | a message | Makes a table. |

## Table

Table has ` + "`one_thing`" + `. See [guides/schema.md](../guides/schema.md).

### Table.one_thing

Type: repeated [Kind](#kind)

The kinds, ` + "`[a-z_]+` as by_kind | `{x...}`" + `.

Default: ` + "`KIND_ONE`" + `, of
` + "`one_thing`" + `.

### Table.name

Type: ` + "`string`" + `

A name.

Default: none.

### Table.size

Type: ` + "`uint32`" + `

A size.

Default: 0.

## Kind

Kind is a kind.

| Value | Meaning |
|---|---|
| ` + "`KIND_UNSPECIFIED`" + ` | None \| all. |
| ` + "`KIND_ONE`" + ` | One, a ` + "`fold.Time`" + `. |
` + changesIntro + `| [Table.one_thing](#tableone_thing) | ` + "`ONE`" + `. |
| [Table.name](#tablename), [Table.size](#tablesize) | Nothing happens. |
`
	if d := cmp.Diff(intro+want, got); d != "" {
		t.Errorf("-want +have:\n%s", d)
	}

	const fieldComment = "  // The kinds, [a-z_]+ as by_kind | {x...}.\n  //\n  // Default: KIND_ONE, of\n" +
		"  // one_thing.\n  // If you change it: \"ONE\".\n"
	for name, text := range map[string]string{
		"fold.v1.Table.one_thing has no comment": strings.Replace(head+rest, fieldComment, "", 1),
		"fold.v1.KIND_ONE has no comment":        strings.Replace(head+rest, "  // One, a fold.Time.\n", "", 1),
		`begins with "If you change it:"`:        strings.Replace(head+rest, "If you change it:", "Changes:", 1),
	} {
		if _, err := pageText(text); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("error %v, want one that says %q", err, name)
		}
	}
}

func pageText(proto string) (string, error) {
	return pageOf(context.Background(), &protocompile.SourceResolver{
		Accessor: protocompile.SourceAccessorFromMap(map[string]string{optionsFile: proto}),
	})
}

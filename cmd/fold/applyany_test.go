package main

import (
	"encoding/base64"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/typedfold/fold/internal/cli"
)

func TestAFileThatDoesNotCompileHidesOnlyItsOwnMessagesFromAnAny(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, text := range map[string]string{
		"table.proto": `import "fold/v1/options.proto"; import "google/protobuf/any.proto";
			message Plugin {
				option (fold.v1.table) = {bucket: "test", key: "plugin.{id}"};
				string id = 1; google.protobuf.Any config = 2;
			}`,
		"api.proto": `import "vendor/api/annotations.proto"; message Request {}`,
		"limit.proto": `import "unit.proto"; import "google/protobuf/duration.proto";
			message Limit { Unit unit = 1; google.protobuf.Duration per = 2; }`,
		"twin.proto": `message Plugin {} message Twin {}`,
		"unit.proto": `message Unit { string name = 1; }`,
	} {
		writeFile(t, dir, name, `syntax = "proto3"; package partial.v1; `+text)
	}

	for _, c := range []struct {
		config string
		code   int
		want   string
	}{
		{`Limit", unit: {name: s}, per: 1s`, cli.ExitOK, "1 row, no mistakes"},
		{`Unit", name: s`, cli.ExitOK, "1 row, no mistakes"},
		{`Request"`, cli.ExitFailed, `api.proto:1:47: import "vendor/api/annotations.proto" was not found`},
		{`Twin"`, cli.ExitFailed, "twin.proto"},
		{`Absent"`, cli.ExitFailed, "with a message of the schema"},
	} {
		row := `Plugin: {id: a, config: {"@type": "type.googleapis.com/partial.v1.` + c.config + `}}`
		r := run(t, nil, "apply", "--check", "--schema", dir, "-f", writeFile(t, t.TempDir(), "rows.yaml", row))
		if r.code != c.code {
			t.Errorf("%s: code %d, want %d", row, r.code, c.code)
		}
		holdsAll(t, r.out+r.err, c.want)
	}
}

// pluginWorld has a table whose Any holds a message of the schema, which the command is not linked with.
func pluginWorld(t *testing.T) *applyWorld {
	w := newApplyWorld(t)
	w.file("proto/a.proto", `syntax = "proto3"; package plugins.v1;
		import "fold/v1/options.proto"; import "google/protobuf/any.proto";
		message Plugin {
			option (fold.v1.table) = {bucket: "test", key: "plugin.{id}"};
			string id = 1; google.protobuf.Any config = 2;
		}
		message Headers { map<string, string> set = 1; }`)

	return w
}

// wireField returns a length-delimited field.
func wireField(number protowire.Number, content string) string {
	return string(protowire.AppendString(protowire.AppendTag(nil, number, protowire.BytesType), content))
}

func headerEntry(name string) string { return wireField(1, wireField(1, name)+wireField(2, "on")) }

func pluginValue(headers string) string {
	config := wireField(1, "type.googleapis.com/plugins.v1.Headers") + wireField(2, headers)

	return wireField(1, "a") + wireField(2, config)
}

func TestApplyComparesASchemasMessageInsideAnAny(t *testing.T) {
	w := pluginWorld(t)
	rows := func(set string) {
		config := `{"@type": "type.googleapis.com/plugins.v1.Headers", set: ` + set + `}`
		w.file("rows/a.yaml", "Plugin: {id: a, config: "+config+"}")
	}

	w.raw("plugin.a", pluginValue(headerEntry("z")+headerEntry("x")))
	rows(`{x: "on", z: "on"}`)
	w.expectNoWrite("apply -f DIR/rows --yes", cli.ExitOK, "1 unchanged")

	rows(`{x: "on"}`)
	w.expect("apply -f DIR/rows --yes", cli.ExitOK)
	w.holds(map[string]string{"plugin.a": pluginValue(headerEntry("x"))})
}

func TestUndoRestoresUnknownFieldsInsideAnAny(t *testing.T) {
	w := pluginWorld(t)
	w.raw("plugin.a", pluginValue(wireField(9, "of a later release")+headerEntry("x")))
	before := w.values()

	w.file("rows/a.yaml", "Plugin: []")
	w.expect("apply -f DIR/rows --prune Plugin --force --yes --undo DIR/undo.yaml", cli.ExitOK)
	w.expect("apply -f DIR/undo.yaml --yes --force", cli.ExitOK)
	w.holds(before)
}

func TestOnlyAnUndoRemovesUnknownFieldsInsideAnAny(t *testing.T) {
	w := pluginWorld(t)
	w.raw("plugin.a", pluginValue(headerEntry("x")))
	before := w.values()

	newer := wireField(9, "of a later release")
	raw := base64.StdEncoding.EncodeToString([]byte(pluginValue(newer + headerEntry("x"))))
	w.file("rows/a.yaml", `Plugin: {id: a, $raw: "`+raw+`"}`)
	w.expect("apply -f DIR/rows --yes --undo DIR/undo.yaml", cli.ExitOK)

	w.file("rows/a.yaml", `Plugin: {id: a, config: {"@type": "type.googleapis.com/plugins.v1.Headers", set: {z: on}}}`)
	w.expect("apply -f DIR/rows --yes", cli.ExitOK)
	w.holds(map[string]string{"plugin.a": pluginValue(newer + headerEntry("z"))})

	w.expect("apply -f DIR/undo.yaml --yes --overwrite", cli.ExitOK)
	w.holds(before)
}

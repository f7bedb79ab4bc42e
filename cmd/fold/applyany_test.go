package main

import (
	"testing"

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
		"api.proto": `import "google/api/annotations.proto"; message Request {}`,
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
		{`Request"`, cli.ExitFailed, `api.proto:1:47: import "google/api/annotations.proto" was not found`},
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

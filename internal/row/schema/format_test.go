package schema

import (
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func TestFormatOfOptionalLinesAndFields(t *testing.T) {
	table := compileTables(t, `message M {
		option (fold.v1.table) = {
			key: "m.{k}" value: CODEC_PROTOJSON also_read: CODEC_PROTO retired_index: ["old", "gone"]
			index: {name: "by_mode" fields: "mode" unique: true}
			index: {name: "by_host" host: "host_name" one_label: true}
		};
		enum Mode { MODE_OFF = 0; }
		string k = 1 [(fold.v1.field).enc = ENCODING_ESC];
		Mode mode = 2;
		repeated string host_name = 3;
		map<string, int32> sizes = 4;
	}`)["M"]

	testkit.Released(t, "the schema record", Again(table.Record(), AgainUnregistered), `message: t.v1.M
bucket: edge
key: m.{k}
var k: string ESC
codec: PROTOJSON
bind: MATCH
validate: false
max_value_bytes: 0
on_reject: KEEP_OLD
on_age_out: KEEP
also_read: PROTO
index by_host: host_name(3) repeated string HOST
index by_mode: mode(2) enum INT, unique
retired_index: gone old
judge again: folded without the table
`)
	testkit.Released(t, "the field record", table.FieldRecord(), `explicit ESC: k
field t.v1.M 1: k "k" singular string
field t.v1.M 2: mode "mode" singular enum t.v1.M.Mode
field t.v1.M 3: host_name "hostName" repeated string
field t.v1.M 4: sizes "sizes" map message t.v1.M.SizesEntry
field t.v1.M.SizesEntry 1: key "key" singular string
field t.v1.M.SizesEntry 2: value "value" singular int32
value (unknown-enum-names) NUMBERED: 1
value t.v1.M.Mode MODE_OFF: 0
`)
}

package schema

import (
	"strings"
	"testing"
)

func TestClassifyFields(t *testing.T) {
	const text = `message M {
		option (fold.v1.table) = {key: "m.{tenant}.{shard}.{zone}.{tier}" part: {name: "zone" type: KEY_TYPE_STRING} CODEC};
		string tenant = 1; uint32 shard = 2; string node_id = 3; string note = 4; map<string, Spec> specs = 5; Tier tier = 6;
	}
	message Spec { string host = 1; int32 port = 2; Mode mode = 3; repeated Spec more = 4; google.protobuf.Timestamp at = 5; }
	enum Mode { OFF = 0; LIVE = 1; }
	enum Tier { FREE = 0; }`
	record := func(edits ...string) string {
		table := compileTables(t, strings.NewReplacer(edits...).Replace(text))["M"]
		return table.Record() + table.FieldRecord()
	}
	for _, c := range []struct {
		edits        []string
		binary, json Class
	}{
		{[]string{"node_id", "machine"}, Safe, Breaking},
		{[]string{"node_id = 3", `machine = 3 [json_name = "nodeId"]`}, Safe, Safe},
		{[]string{"node_id = 3", `node_id = 3 [json_name = "a b: c"]`}, Safe, Breaking},
		{[]string{"note = 4", `note = 4 [json_name = "text"]`}, Safe, Safe},
		{[]string{"host", "address"}, Safe, Breaking},
		{[]string{"Spec", "Detail", "Mode", "State", "Tier", "Plan"}, Safe, Safe},
		{[]string{"string note = 4;", ""}, Safe, Safe},
		{[]string{"note = 4;", "note = 4; bool added = 9;"}, Safe, Safe},
		{[]string{"note = 4", "note = 9"}, Breaking, Safe},
		{[]string{"note = 4", "old_note = 4; int32 note = 9"}, Safe, Breaking},
		{[]string{"note", "node_id", "node_id", "note"}, Breaking, Safe},
		{[]string{"LIVE", "ACTIVE"}, Safe, Breaking},
		{[]string{"LIVE = 1", "LIVE = 2"}, Breaking, Safe},
		{[]string{"LIVE = 1;", "option allow_alias = true; ACTIVE = 1; LIVE = 1;"}, Safe, Safe},
		{[]string{"int32 port", "int64 port"}, Refold, Refold},
		{[]string{"int32 port", "sint32 port"}, Breaking, Refold},
		{[]string{"int32 port", "string port"}, Breaking, Breaking},
		{[]string{"string host", "bytes host"}, Refold, Breaking},
		{[]string{"string host", "repeated string host"}, Refold, Breaking},
		{[]string{"string host", "optional string host"}, Safe, Safe},
		{[]string{"repeated Spec", "Spec"}, Breaking, Breaking},
		{[]string{"Timestamp", "Duration"}, Safe, Breaking},
		{[]string{"tenant", "customer"}, Safe, Breaking},
		{[]string{"{tenant}", "{customer}", "tenant = 1", `customer = 1 [json_name = "tenant"]`}, Safe, Safe},
		{[]string{"zone", "region"}, Safe, Safe},
		{[]string{"{tenant}", "{note}"}, Breaking, Breaking},
		{[]string{"{tenant}", "{zone}", "{zone}", "{tenant}"}, Breaking, Breaking},
		{[]string{"zone", "region", "KEY_TYPE_STRING", "KEY_TYPE_BOOL"}, Breaking, Breaking},
		{[]string{"uint32 shard", "uint64 shard"}, Refold, Refold},
		{[]string{"uint32 shard", "int64 shard"}, Breaking, Breaking},
	} {
		for codec, want := range map[string]Class{"": c.binary, "value: CODEC_PROTOJSON": c.json, "also_read: CODEC_PROTOJSON": max(c.binary, c.json)} {
			v := Classify(record("CODEC", codec), record(append(c.edits, "CODEC", codec)...))
			if v.Class != want || (v.Hint() != "") != (want == Breaking) || strings.Contains(v.Hint(), "start with an empty") {
				t.Errorf("%q with %q: %v, want %v; hint %q\n%v", c.edits, codec, v.Class, want, v.Hint(), v)
			}
		}
	}
}

// A store from before field records has no numbers to compare.
func TestRenamedKeyFieldWithoutFieldRecord(t *testing.T) {
	for _, c := range []struct {
		option, fields string
		want           Class
	}{
		{"", "string name = 1;", Refold},
		{"", "string id = 1; string name = 2;", Breaking},
		{"value: CODEC_PROTOJSON", "string name = 1;", Breaking},
		{"value: CODEC_PROTOJSON bind: BIND_FILL", "string name = 1;", Refold},
	} {
		was := compileTables(t, `message M { option (fold.v1.table) = {key: "m.{id}" `+c.option+`}; string id = 1; }`)["M"]
		is := compileTables(t, `message M { option (fold.v1.table) = {key: "m.{name}" `+c.option+`}; `+c.fields+`}`)["M"]
		if v := Classify(was.Record(), is.Record()+is.FieldRecord()); v.Class != c.want {
			t.Errorf("%+v: %v", c, v)
		}
	}
}

func TestFieldNamedLikeAnothersJSONName(t *testing.T) {
	record := func(fields string) string {
		table := compileTables(t, `message M { option (fold.v1.table) = {key: "m.{id}" value: CODEC_JSON}; string id = 1; `+fields+` }`)["M"]
		return table.Record() + table.FieldRecord()
	}
	const both = `int64 level = 2 [json_name = "Level"]; int64 other = 3 [json_name = "level"];`
	used := func(string) bool { return true }
	if v := ClassifyStored(record(both), record(both), used); v.Class != Safe {
		t.Errorf("an unchanged schema: %v", v)
	}
	if v := ClassifyStored(record(`int64 level = 2 [json_name = "Level"];`), record(both), used); v.Class != Breaking {
		t.Errorf("a new field takes over a name in use: %v", v)
	}
}

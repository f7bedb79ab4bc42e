package schema

import (
	"strings"
	"testing"
)

func TestLeadingVariableOverlaps(t *testing.T) {
	tables := compileTables(t, `
message Bare { option (fold.v1.table) = {key: "{n}.state" keys: KEYS_NATURAL}; int64 n = 1; }
message Same { option (fold.v1.table) = {key: "7.{s}"}; string s = 1; }
message Word { option (fold.v1.table) = {key: "a.state"}; int64 n = 1; }
message Other { option (fold.v1.table) = {key: "7.config"}; int64 n = 1; }
message Longer { option (fold.v1.table) = {key: "7.state.{n}"}; int64 n = 1; }`)
	for name, want := range map[string]bool{"Same": true, "Word": false, "Other": false, "Longer": false} {
		_, direct := Overlap(tables[name], tables["Bare"])
		_, stored := OverlapRecord(tables["Bare"].Record(), tables[name])
		if direct != want || stored != want {
			t.Errorf("%s: overlap %v, by its record %v", name, direct, stored)
		}
	}
}

func TestClassifyPlainJSON(t *testing.T) {
	record := func(edits ...string) string {
		table := compileTables(t, strings.NewReplacer(edits...).Replace(`message Item { int64 cents = 1; }
			message M { option (fold.v1.table) = {key: "m" value: CODEC}; repeated Item items = 1; }`))["M"]
		return table.Record() + table.FieldRecord()
	}
	for _, c := range []struct {
		from, to      string
		object, value Class
	}{
		{"items", "list", Breaking, Safe},
		{"cents", "price", Breaking, Breaking},
		{"int64", "double", Refold, Refold},
		{"repeated", "", Breaking, Breaking},
	} {
		for codec, want := range map[string]Class{"CODEC_JSON": c.object, "CODEC_JSON_VALUE": c.value} {
			if v := Classify(record("CODEC", codec), record("CODEC", codec, c.from, c.to)); v.Class != want {
				t.Errorf("%s, %v: %v", codec, c, v)
			}
		}
	}
}

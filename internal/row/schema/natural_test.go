package schema

import (
	"fmt"
	"strings"
	"testing"
)

// keysTable compiles a table with a variable of each sort, under a file's and a table's options.
func keysTable(t *testing.T, file, table string) *Table {
	t.Helper()
	return compileTables(t, fmt.Sprintf(`option (fold.v1.file).keys = %s;
enum Mode { MODE_OFF = 0; }
message T {
  option (fold.v1.table) = {key: "t.{s}.{n}.{only}.{m}.{b}.{hex}.{rest...}" part: {name: "only" type: KEY_TYPE_UUID} index: {name: "n" fields: "n"} %s};
  string s = 1; sint64 n = 2; Mode m = 3; bytes b = 4; string hex = 5 [(fold.v1.field).enc = ENCODING_HEX]; string rest = 6;
}`, file, table))["T"]
}

func TestNaturalKeysSetDefaults(t *testing.T) {
	const escaped, natural = "ESC INT UUID INT HEX HEX ESC", "VERBATIM DECIMAL UUID ENUM_NAME HEX HEX VERBATIM"
	for _, c := range []struct{ file, table, want string }{
		{"KEYS_UNSPECIFIED", "", escaped},
		{"KEYS_NATURAL", "", natural},
		{"KEYS_ESCAPED", "keys: KEYS_NATURAL", natural},
		{"KEYS_NATURAL", "keys: KEYS_ESCAPED", escaped},
		{"KEYS_NATURAL", `part: {name: "s" enc: ENCODING_ESC}`, strings.Replace(natural, "VERBATIM", "ESC", 1)},
	} {
		table := keysTable(t, c.file, c.table)
		var got []string
		for _, v := range table.Vars {
			got = append(got, v.Enc.String())
		}
		if strings.Join(got, " ") != c.want || table.Ordered() != (c.want == escaped) {
			t.Errorf("%v: got %v, ordered %v", c, got, table.Ordered())
		}
	}
}

func TestNaturalKeysAreRecordedAsEncodings(t *testing.T) {
	record := func(file, options string) string {
		table := keysTable(t, file, options)
		return table.Record() + table.FieldRecord()
	}
	escaped, natural := record("KEYS_UNSPECIFIED", ""), record("KEYS_NATURAL", "")
	parts := record("KEYS_UNSPECIFIED", `part: [{name: "s" enc: ENCODING_VERBATIM}, {name: "n" enc: ENCODING_DECIMAL},
		{name: "m" enc: ENCODING_ENUM_NAME}, {name: "rest" enc: ENCODING_VERBATIM}]`)
	if parts != natural || record("KEYS_ESCAPED", "") != escaped {
		t.Errorf("the same encodings have different records:\n%s\n%s", parts, natural)
	}
	const plain = "all its keys are plain"
	if v := Classify(escaped, natural); v.Class != Breaking || !strings.Contains(v.Hint(), plain) || strings.Contains(v.String(), "index n") {
		t.Errorf("to natural keys: %v\n%s", v, v.Hint())
	}
	if v := Classify(natural, escaped); v.Class != Breaking || strings.Contains(v.Hint(), plain) {
		t.Errorf("from natural keys: %v\n%s", v, v.Hint())
	}
}

func TestNaturalTailOverlaps(t *testing.T) {
	tables := compileTables(t, `
message Natural { option (fold.v1.table) = {key: "a.{rest...}" keys: KEYS_NATURAL}; string rest = 1; }
message Escaped { option (fold.v1.table) = {key: "a.{rest...}"}; string rest = 1; }
message One { option (fold.v1.table) = {key: "a.b.my-app"}; string x = 1; }`)
	for name, want := range map[string]bool{"Natural": true, "Escaped": false} {
		_, direct := Overlap(tables[name], tables["One"])
		_, stored := OverlapRecord(tables[name].Record(), tables["One"])
		if direct != want || stored != want {
			t.Errorf("%s: overlap %v, by its record %v", name, direct, stored)
		}
	}
}

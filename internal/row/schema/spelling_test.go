package schema

import (
	"fmt"
	"strings"
	"testing"
)

func TestChangesOfSpelling(t *testing.T) {
	const (
		plain     = `key: "t.{v}" `
		natural   = `key: "t.{v...}" keys: KEYS_NATURAL `
		projected = `key: "t.{v}" from: "events" `
		host      = `part: {name: "v" type: KEY_TYPE_HOST}`
		path      = `part: {name: "v" type: KEY_TYPE_PATH}`
	)
	record := func(option string) string {
		table := compileTables(t, fmt.Sprintf(`message E { option (fold.v1.stream) = {name: "events"}; }
message T { option (fold.v1.table) = {%s}; string v = 1; }`, option))["T"]
		return table.Record() + table.FieldRecord()
	}
	for _, c := range []struct {
		was, is string
		want    Class
		text    string
	}{
		{plain, plain + host, Refold, "another spelling are rejected"},
		{plain + path, plain, Refold, "every spelling"},
		{plain + host, plain + path, Breaking, "another type"},
		{plain + host, plain + host + " keys: KEYS_NATURAL", Safe, ""},
		{natural, natural + host, Breaking, `give the part "v" enc: ENCODING_VERBATIM`},
		{natural, natural + `part: {name: "v" type: KEY_TYPE_HOST enc: ENCODING_VERBATIM}`, Refold, "tail HOST VERBATIM"},
		{`key: "t.{k}" part: {name: "k" type: KEY_TYPE_STRING}`, `key: "t.{k}" part: {name: "k" type: KEY_TYPE_PATH}`, Refold, ""},
		{projected, projected + host, Breaking, "other rows"},
	} {
		if v := Classify(record(c.was), record(c.is)); v.Class != c.want || !strings.Contains(v.String()+v.Hint(), c.text) {
			t.Errorf("%s to %s: want %v and %q, got\n%v%s", c.was, c.is, c.want, c.text, v, v.Hint())
		}
	}
}

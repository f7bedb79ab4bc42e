package rowtext

import (
	"fmt"
	"strings"
	"testing"
)

func TestDiffShowsElements(t *testing.T) {
	long := strings.Repeat("x", shortChange)
	for _, c := range []struct{ before, after, want string }{
		{"tags: [a, b]", "tags: [b, c]", "<nil>"},
		{"tags: [L, a, b]", "tags: [L, c, b, d]", "&{2 unchanged [- [2] a + [2] c + [4] d]}"},
		{"tags: [L, a, b]", "tags: [L, b, a]", "&{3 unchanged, in a new order []}"},
		{"tags: [a, L, a]", "tags: [a, L]", "&{2 unchanged [- [3] a]}"},
		{"tags: [a, b, L]", "tags: [L, a]", "&{2 unchanged, in a new order [- [2] b]}"},
		{"node_id: L", "node_id: a", "<nil>"},
		{`node_id: "a\nb\nc"`, `node_id: "a\nb\e\nc\n"`, `&{2 unchanged [- [2] b + [2] "b\x1b" + [4] ""]}`},
		{"more: [{id: L}, {id: a}]", "more: [{id: L}]", `&{1 unchanged [- [2] {"id":"a"}]}`},
		{"port: 0", "tags: [a, L]", "&{0 unchanged [+ [1] a + [2] " + long + "]}"},
		{`node_id: "a\nb"`, "port: 0", "&{0 unchanged [- [1] a - [2] b]}"},
		{
			"more: [{tags: [L, L]}]", "more: [{tags: [L, a, L]}]",
			"&{0 unchanged [~ more[1].tags: 2 unchanged   + [2] a]}",
		},
		{
			"more: [{id: a}, {id: b}, {id: LL, port: 1}]", "more: [{id: b}, {id: LL, port: 2}, {id: c}]",
			`&{1 unchanged [- [1] {"id":"a"} + [3] {"id":"c"} ~ more[2].port: 1 -> 2]}`,
		},
		{
			"more: [{id: LL}]", "more: [{id: aLL}, {id: bLL}]",
			strings.ReplaceAll(`&{0 unchanged [- [1] {"id":"LL"} + [1] {"id":"aLL"} + [2] {"id":"bLL"}]}`, "L", long),
		},
	} {
		var rows []Row
		r := newTables(t).reader(func(row Row) error {
			rows = append(rows, row)
			return nil
		})
		text := fmt.Sprintf("T: [{id: a, %s}, {id: a, %s}]", c.before, c.after)
		r.Read("f.yaml", strings.NewReader(strings.ReplaceAll(text, "L", long)))

		changes := Diff(rows[0].Message, rows[1].Message, nil)
		if len(changes) != 1 || fmt.Sprint(changes[0].Elements) != c.want {
			t.Errorf("%s to %s: got %d changes, %v; want one, %s",
				c.before, c.after, len(changes), changes[0].Elements, c.want)
		}
	}
}

func TestElementsHideSecrets(t *testing.T) {
	s := newSecretTable(t)
	before := s.row("{id: a, list: [{pin: 1}, {pin: 2}, {pin: 3}]}")
	after := s.row("{id: a, list: [{pin: 1}, {pin: 4}, {pin: 3}]}")

	const want = `&{2 unchanged [- [2] {"pin":"[REDACTED]"} + [2] {"pin":"[REDACTED]"}]}`
	change := HiddenDiff(s.Schema, before.Message, after.Message, s.types)[0]
	if got := fmt.Sprint(change.Elements); got != want || !change.Secret {
		t.Errorf("got %s, with Secret %t; want %s, and true", got, change.Secret, want)
	}
}

func TestNamesForOtherToolsAreIgnored(t *testing.T) {
	const row = `{"$table":"T","id":"a","port":80}` + "\n"
	for text, want := range map[string]string{
		"x-defaults: &d {port: 80}\nT:\n- {<<: *d, id: a}":      row,
		`{"$schema": "rows.json", "T": [{"id":"a","port":80}]}`: row,
		"x-note: text\n---\nT: {id: a, port: 80}\nx-more: [1]":  row,
		"x-note: text\nTT: {id: a}":                             "",
		"T: {id: a, x-port: 80}":                                "",
	} {
		got, err := newTables(t).convert(text, JSONLines)
		if isRefused := want == ""; (err != nil) != isRefused || !isRefused && got != want {
			t.Errorf("%q gives %q and %v, want %q", text, got, err, want)
		}
	}
}

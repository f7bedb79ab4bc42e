package rowtext

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestDiffShowsElements(t *testing.T) {
	long := strings.Repeat("x", shortChange)
	for _, c := range []struct{ before, after, want string }{
		{"tags: [a, b]", "tags: [b, c]", "<nil>"},
		{"tags: [L, a, b]", "tags: [L, c, b, d]", "&{2 unchanged [- [2] a + [2] c + [4] d]}"},
		{"tags: [L, a, b]", "tags: [L, b, a]", "&{2 unchanged [- [3] b + [2] b]}"},
		{"tags: [L, a, b, c]", "tags: [c, L, a, b]", "&{3 unchanged [- [4] c + [1] c]}"},
		{`node_id: "a\nlogin\nb\nc"`, `node_id: "a\nb\nc\nlogin"`, "&{3 unchanged [- [2] login + [4] login]}"},
		{`free: [L, 1]`, `free: [L, "1"]`, `&{1 unchanged [- [2] 1 + [2] "1"]}`},
		{"tags: [a, L, a]", "tags: [a, L]", "&{2 unchanged [- [3] a]}"},
		{"tags: [a, b, L]", "tags: [b, L, a]", "&{2 unchanged [- [1] a + [3] a]}"},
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
		"x-defaults: &d {port: 80}\nT:\n- {<<: *d, id: a}":              row,
		`{"$schema": "rows.json", "T": [{"id":"a","port":80}]}`:         row,
		"x-note: text\n---\nT: {id: a, port: 80}\nx-more: [1]":          row,
		`{"$comment": ["a"], "T": [{"id":"a","port":80}]}`:              row,
		`{"$schema": "row.json", "$table": "T", "id": "a", "port": 80}`: row,
		"T:\n- {$comment: why, id: a, port: 80}":                        row,
		`{"$comment": "why"}` + "\n" + row:                              row,
		"x-note: text\nTT: {id: a}":                                     "",
		"T: {id: a, x-port: 80}":                                        "",
	} {
		got, err := newTables(t).convert(text, JSONLines)
		if isRefused := want == ""; (err != nil) != isRefused || !isRefused && got != want {
			t.Errorf("%q gives %q and %v, want %q", text, got, err, want)
		}
	}
}

func TestNotesInARowOfTheDefaultTable(t *testing.T) {
	for text, want := range map[string]string{
		`{"$schema": "row.json", "$comment": {"by": "ann"}, "id": "a"}`: `{"$table":"T","id":"a"}` + "\n",
		`[{"$comment": "no row"}, {"id": "a"}]`:                         `{"$table":"T","id":"a"}` + "\n",
		`{"$schema": "row.json"}`:                                       "",
	} {
		var got strings.Builder
		p := NewPrinter(&got, JSONLines, nil)
		r := newTables(t).reader(p.Print)
		r.Default = "T"
		r.Read("f.json", strings.NewReader(text))

		if err := errors.Join(r.Err(), p.Close()); err != nil || got.String() != want {
			t.Errorf("%s gives %q and %v, want %q", text, got.String(), err, want)
		}
	}
}

func TestASecondMergeKeyIsRefused(t *testing.T) {
	const anchors = "x-a: &defaults {port: 80, up: true}\nx-b: &override {port: 81}\nT:\n- id: a\n"
	for _, first := range []string{"*defaults", "[]"} {
		_, err := newTables(t).convert(anchors+"  <<: "+first+"\n  <<: *override\n", JSONLines)

		mistakes, ok := errors.AsType[*Mistakes](err)
		if !ok || mistakes.List[0].Line != 6 || !strings.Contains(mistakes.List[0].Reason, "[*override, *defaults]") {
			t.Errorf("after <<: %s, got %v, want a mistake on line 6 with the spelling that works", first, err)
		}
	}

	const want = `{"$table":"T","id":"a","up":true,"port":81}` + "\n"
	if got, err := newTables(t).convert(anchors+"  <<: [*override, *defaults]\n", JSONLines); got != want {
		t.Errorf("the advised spelling gives %q and %v, want %q", got, err, want)
	}
}

package schema

import (
	"strings"
	"testing"
)

func TestOnlyAChangeThatBreaksBothWaysIsAConflict(t *testing.T) {
	const peer = "message: p.M\nbucket: b\nkey: a.{id}\nvar id: int32 DEC\nname ON of id: 1\ncodec: PROTOJSON\n"
	named := func(name string) string {
		m := member{number: "2", name: name, json: name, label: "singular", kind: "string"}
		return peer + lineField + "p.M 2: " + m.String() + "\n"
	}
	with := func(old, new string) string { return strings.Replace(peer, old, new, 1) }
	for name, c := range map[string]struct {
		peer, own string
		isUsed    bool
		want      string
	}{
		"the same":               {peer, peer, true, ""},
		"another pattern":        {peer, with("a.{id}", "b.{id}"), false, "key"},
		"another type of key":    {peer, with("int32 DEC", "string ESC"), false, "var id"},
		"a wider key":            {peer, with("int32", "int64"), true, ""},
		"its rollback":           {with("int32", "int64"), peer, true, ""},
		"lacks an enum value":    {peer + "name AUTO of id: 2\n", peer, true, ""},
		"another bucket's name":  {peer, with("bucket: b", "bucket: c"), true, ""},
		"a later version's line": {peer + "novel: x\n", peer, true, ""},
		"a JSON name in use":     {named("x"), named("y"), true, "field p.M 2"},
		"an unused JSON name":    {named("x"), named("y"), false, ""},
	} {
		got, ok := Conflict(c.peer, c.own, func(string) bool { return c.isUsed })
		if got.Name != c.want || ok != (c.want != "") {
			t.Errorf("%s: got a conflict in the line %q (%v), want %q", name, got.Name, ok, c.want)
		}
	}
}

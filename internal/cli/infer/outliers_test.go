package infer

import (
	"fmt"
	"strings"
	"testing"
)

// TestOddValueAmongObjects adds one entry to 30 objects.
func TestOddValueAmongObjects(t *testing.T) {
	const uuid = "6f1c2a9e-3b7d-4c1e-9a55-0d2f8e7b6a%d"
	for _, c := range []struct {
		objects, odd string
		typed        bool
		tables       string
	}{
		{`user.%d {"a":1}`, "user.count 30", false, "user.count JSON_VALUE user.{id} JSON"},
		{`user.%d {"id":%[1]d}`, "user.count 30", false, "user.count JSON_VALUE user.{key_id} JSON"},
		{`user.%d {"id":"%[1]d"}`, "user.count 30", false, "user.count JSON_VALUE user.{key_id} JSON"},
		{uuid + ` {"a":1}`, "motd hello", false, "motd RAW {id} JSON"},
		{"job.t%d.6f1c2a9e-3b7d-4c1e-9a55-0d2f8e7b6a%[1]d " + `{"team":"t%[1]d"}`, "job.t10.count 1", false, "job.{job}.count JSON_VALUE job.{key_team}.{id} JSON"},
		{`user.0%d {"a":1}`, "user.count 30", false, "user.{id} JSON_VALUE"},
		{`user.u%d {"a":1}`, "user.count 30", false, "user.{id} JSON_VALUE"},
		{`user.u%d {"a":1}`, "!user.count 30", true, "user.{id} JSON"},
		{`user.u%d {"a":1}`, "user._status open", false, "user.{id} RAW"},
		{`user.u%d {"a":1}`, "user.u1 hex:1f8b0800", false, "user.{id} RAW"},
		{`user.u%d {"a":1}`, "!user.u1 hex:ff00", false, "user.{id} JSON"},
		{`user.%d {"a":1}`, "!user.1 oops", false, "user.{id} JSON"},
		{`user.%d {"a":1}`, `user.root {"a":1}`, false, "user.{id} JSON"},
		{`t%d.plan {"a":1}`, "_version 3", false, "_version JSON_VALUE {id}.plan JSON"},
	} {
		text := c.odd
		for i := range 30 {
			text += "\n" + fmt.Sprintf(c.objects, 10+i)
		}
		f := parseFixture("b", text)
		f.Typed = c.typed
		var got []string
		for _, table := range f.infer(t).Tables {
			got = append(got, table.Pattern, table.Codec)
		}
		if strings.Join(got, " ") != c.tables {
			t.Errorf("%v: tables %v", c, got)
		}
	}
}

func TestOneValueThatIsNotText(t *testing.T) {
	r := parseFixture("b", "config.a one\nconfig.b two\nconfig.c K\xf6ln").infer(t)
	if notes := strings.Join(r.Notes, "\n"); !strings.Contains(notes, "1 of the values is not plain UTF-8 text") || strings.Contains(notes, "protobuf") {
		t.Error(notes)
	}
}

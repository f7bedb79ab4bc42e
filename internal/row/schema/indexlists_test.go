package schema

import (
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// withLists returns a table that has one index with these options, or none.
func withLists(index string) string {
	if index != "" {
		index = `index: {name: "x" ` + index + `}`
	}
	return `message M {
		option (fold.v1.table) = {key: "m.{k}" ` + index + `};
		message Ref {
			repeated string tags = 1; string name = 2; optional int32 port = 3; map<string, string> notes = 4;
			bytes hash = 5 [debug_redact = true];
		}
		message Meta { map<string, string> labels = 1; }
		string k = 1; repeated Ref refs = 2; Meta meta = 3; Meta other = 4; map<int32, Ref> slots = 5;
		map<string, double> weights = 6; map<string, google.protobuf.Timestamp> seen = 7;
		map<string, string> hidden = 8 [debug_redact = true];
	}`
}

// Stores hold these texts, and name their entries by them.
func TestDefinitionsThroughLists(t *testing.T) {
	const (
		key   = "meta.labels.key(3.1{}.1) repeated string ESC"
		value = "meta.labels.value(3.1{}.2) repeated string ESC"
		name  = "refs.name(2[].2) repeated string ESC"
		port  = "refs.port(2[].3?) repeated int32 INT"
	)
	for _, c := range [][2]string{
		{`fields: ["refs.name", "k", "refs.port"]`, name + ", k(1) string ESC, " + port},
		{`fields: "refs.name" order_by: "refs.port"`, name + ", order by " + port},
		{`order_by: "refs.port"`, "order by " + port},
		{`host: "refs.name"`, "refs.name(2[].2) repeated string HOST"},
		{`fields: "meta.labels"`, key + ", " + value},
		{`fields: ["meta.labels.value", "meta.labels.key"]`, value + ", " + key},
		{`fields: "weights.key"`, "weights.key(6{}.1) repeated string ESC"},
		{`fields: "slots.value.port"`, "slots.value.port(5{}.2.3?) repeated int32 INT"},
		{`fields: "seen.value"`, "seen.value(7{}.2) repeated google.protobuf.Timestamp TIME"},
	} {
		got := compileTables(t, withLists(c[0]))["M"].Indexes[0].Definition()
		testkit.Released(t, "the definition of an index with "+c[0], got, c[1])
	}
}

func TestIndexesThroughListsRefused(t *testing.T) {
	for _, c := range [][2]string{
		{`fields: ["refs.name", "meta.labels"]`, `"refs" and "meta.labels"; the limit is one | leave one out`},
		{`fields: ["meta.labels.key", "other.labels.value"]`, `two lists, "meta.labels" and "other.labels"`},
		{`fields: "refs.name" order_by: "slots.key"`, `two lists, "refs" and "slots"`},
		{`fields: "refs.name" host: "seen.key"`, `two lists, "refs" and "seen"`},
		{`fields: "refs.tags"`, `two lists, "refs" and "refs.tags"; the limit is one | have writers copy`},
		{`fields: "refs.notes"`, `two lists, "refs" and "refs.notes"`},
		{`fields: "slots.value.tags"`, `two lists, "slots" and "slots.value.tags"`},
		{`fields: "refs"`, `| name a field in it, such as "refs.name"`},
		{`fields: "slots"`, `| write "slots.key", or name a field of the values, such as "slots.value.name"`},
		{`fields: "slots.port"`, `| write "slots.value.port"`},
		{`fields: "weights"`, `| write "weights.key"; the values cannot be indexed`},
		{`fields: "meta.labels.env"`, `| write fields: "meta.labels", and pass a key and a value`},
		{`host: "meta.labels"`, `| write "meta.labels.key" or "meta.labels.value"`},
		{`order_by: "seen"`, `| write "seen.key" or "seen.value"`},
		{`fields: ["seen", "seen.key"]`, `has field "seen.key" twice`},
		{`fields: "seen" order_by: "seen.value"`, `has "seen.value" in fields`},
		{`fields: "refs.name" order_by: "refs.hash"`, `it has debug_redact`},
		{`order_by: "hidden.key"`, `it has debug_redact`},
	} {
		t.Run(c[0], func(t *testing.T) { wantProblems(t, problemsOf(t, withLists(c[0])), c[1:]) })
	}
}

func TestChangesOfIndexesThroughLists(t *testing.T) {
	record := func(text string) string {
		table := compileTables(t, text)["M"]
		return table.Record() + table.FieldRecord()
	}
	labels, port := withLists(`fields: "meta.labels"`), withLists(`fields: "refs.port"`)
	for _, c := range []struct {
		name, before, after string
		want                Class
	}{
		{"added", withLists(""), labels, Reindex},
		{"removed", labels, withLists(""), Reindex},
		{"spelled out", labels, withLists(`fields: ["meta.labels.key", "meta.labels.value"]`), Safe},
		{"unique", labels, withLists(`fields: "meta.labels" unique: true`), Safe},
		{"the key alone", labels, withLists(`fields: "meta.labels.key"`), Reindex},
		{"a pattern", withLists(""), withLists(`host: "refs.name"`), Refold},
		{"presence in an element", port, strings.Replace(port, "optional ", "", 1), Reindex},
		{"a message becomes a list", strings.Replace(port, "repeated Ref", "Ref", 1), port, Refold},
	} {
		if got := Classify(record(c.before), record(c.after)); got.Class != c.want {
			t.Errorf("%s: %v, want %v\n%v", c.name, got.Class, c.want, got)
		}
	}
}

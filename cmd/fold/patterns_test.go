package main

import (
	"maps"
	"testing"
)

func TestRowsWithRefusedPatterns(t *testing.T) {
	w := newApplyWorld(t)
	w.file("proto/a.proto", applySchema+`
message Rule {
  option (fold.v1.table) = {key: "rule.{id}" value: CODEC_PROTOJSON bind: BIND_FILL index: {name: "by_path" path: "path"}};
  string id = 1; string path = 2;
}`)
	for _, path := range []string{"/a/*", "/a*", "/a%20b"} {
		w.file("new.yaml", "Rule:\n- {id: a, path: '"+path+"'}\n")
		w.expectNoWrite("apply -f DIR/new.yaml --check", 1, "new.yaml:2", `write "/a`)
		w.expectNoWrite("apply -f DIR/new.yaml --yes", 1, "new.yaml:2", `write "/a`)
	}

	// What another client wrote is shown with its fields, and is no mistake while it needs no write.
	w.raw("rule.a", `{"path":"/a/*"}`)
	w.raw("rule.b", `{"path":"/b*"}`)
	w.file("all.yaml", w.expect("get Rule -o yaml", 0, "$error", "VALIDATION", "/a/*", "/b*"))
	w.expectNoWrite("apply -f DIR/all.yaml --yes", 0)

	w.file("new.yaml", "Rule:\n- {id: a, path: =/a}\n")
	w.expect("apply -f DIR/new.yaml --yes", 0)
	w.expectNoWrite("apply -f DIR/all.yaml --yes", 1, "no wildcards")

	before := w.values()
	w.expect("apply -f DIR/new.yaml --prune Rule --yes --force --undo DIR/undo.yaml", 0)
	w.expect("apply -f DIR/undo.yaml --yes", 0)
	if after := w.values(); !maps.Equal(after, before) {
		t.Errorf("after the undo: %v, want %v", after, before)
	}
}

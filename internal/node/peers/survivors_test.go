package peers

import (
	"encoding/json"
	"testing"

	"github.com/typedfold/fold/internal/node/permit"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/repair"
)

func TestWhichSurvivorsHoldABucket(t *testing.T) {
	const earlier, present = 1, 2
	keys, recovered := []string{"a.b."}, presentBucket{recovery: &permit.Permit{Issued: 10}}
	for name, c := range map[string]struct {
		survivor survivor
		bucket   presentBucket
		want     bool
	}{
		"re-created":            {survivor{Log: earlier, Keys: keys}, presentBucket{}, true},
		"stale":                 {survivor{Log: earlier, Keys: keys}, presentBucket{freshKeys: []string{"a."}}, false},
		"other keys are fresh":  {survivor{Log: earlier, Keys: keys}, presentBucket{freshKeys: []string{"b."}}, true},
		"set back":              {survivor{Log: present, Keys: keys}, presentBucket{freshKeys: keys}, true},
		"of 8a9e48cf":           {survivor{}, presentBucket{freshKeys: []string{""}, isOwn: true}, true},
		"of 8a9e48cf, permit":   {survivor{}, recovered, false},
		"in memory":             {survivor{Log: earlier, InMemory: true}, presentBucket{}, true},
		"in memory, own bucket": {survivor{Log: earlier, InMemory: true}, presentBucket{isOwn: true}, false},
		"in memory, set back":   {survivor{Log: present, InMemory: true}, presentBucket{isOwn: true}, true},
		"on disk, own bucket":   {survivor{Log: earlier}, presentBucket{isOwn: true}, true},
		"a straggler":           {survivor{Log: earlier, Written: 10, Obeyed: 10}, recovered, false},
		"set back, straggler":   {survivor{Log: present, Written: 10, Obeyed: 9}, recovered, false},
		"later writes":          {survivor{Log: present, Written: 11}, recovered, true},
		"a later bucket":        {survivor{Log: 11, Written: 12}, recovered, true},
		"another environment":   {survivor{Log: 3, Written: 11}, recovered, false},
		"has used the permit":   {survivor{Log: present, Written: 9, Obeyed: 10}, recovered, true},
	} {
		c.bucket.log = present
		if got := c.bucket.isHeldBy(c.survivor); got != c.want {
			t.Errorf("%s: isHeldBy returns %v, want %v", name, got, c.want)
		}
	}
}

func TestWhichStoresAreFresh(t *testing.T) {
	for name, c := range map[string]struct {
		used repair.Permit
		want bool
	}{
		"first loaded from the log":   {repair.Permit{ToLog: 2, ServerTime: 5}, true},
		"first loaded from another":   {repair.Permit{ToLog: 1, ServerTime: 5}, false},
		"switched to it by a permit":  {repair.Permit{FromLog: 1, ToLog: 2, ServerTime: 5}, false},
		"in memory, or has no record": {repair.Permit{}, false},
	} {
		if got := isFresh(c.used, 2); got != c.want {
			t.Errorf("%s: isFresh returns %v, want %v", name, got, c.want)
		}
	}
}

func TestFormatOfSurvivorsAndReadyNodes(t *testing.T) {
	text := func(v any) string { return string(testkit.Value(json.Marshal(v))) }
	s := survivor{Name: "n", Log: 1, Keys: []string{"a."}, Written: 2, Obeyed: 3, InMemory: true}
	for _, c := range []struct{ format, got, want string }{
		{"a survivor's header", survivorHeader + ": " + text(s),
			`Fold-Survivor: {"name":"n","log":"1","keys":["a."],"written":"2","obeyed":"3","in_memory":true}`},
		{"the group of fresh nodes", freshGroup(17), "fresh_17"},
		{"a fresh node's answer", text(freshAnswer{Keys: []string{"a."}}), `{"keys":["a."]}`},
		{"the group for tables", tablesGroup(17, "a"), "tables_17_ca978112ca1bbdca"},
		{"the question for tables", text(tablesQuestion{"p.M": digestOf("a")}), `{"p.M":"ca978112ca1bbdca"}`},
		{"its answer", text(tablesAnswer{Name: "n", Schemas: map[string]string{"p.M": "key: a\n"}}),
			`{"name":"n","schemas":{"p.M":"key: a\n"}}`},
	} {
		testkit.Released(t, c.format, c.got, c.want)
	}
}

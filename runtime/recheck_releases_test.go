package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

// itemRelease is one release of a program with the table Item.
type itemRelease struct {
	// options and fields are added to the table, and more to its file.
	options, fields, more string
	// edit replaces its first text in the file by its second.
	edit      [2]string
	proto2    bool
	validator runtime.Validator
	// derive and hook are the texts that a derived value and the Apply hook refuse. "" means that there is no such function.
	derive, hook string
}

// ruleInOption refuses enum values that are not declared, and the text "bad" if that field is deprecated. So its rules are in
// the descriptors, like those of protovalidate.
type ruleInOption struct{}

func (ruleInOption) Validate(m proto.Message) (err error) {
	for fd, v := range m.ProtoReflect().Range {
		options, _ := fd.Options().(*descriptorpb.FieldOptions)
		if fd.Enum() != nil && fd.Enum().Values().ByNumber(v.Enum()) == nil || options.GetDeprecated() && v.String() == "bad" {
			return errors.New("a rule is broken")
		}
	}
	return nil
}

func refusingHook(text string) runtime.TableOption {
	return runtime.WithHooks(runtime.Hooks[rig.ItemKey, *rig.Item]{Apply: func(_ context.Context, events []runtime.Event[rig.ItemKey, *rig.Item]) error {
		var refused []error
		for _, e := range events {
			if e.Op == runtime.OpPut && e.New.Get("text").String() == text {
				refused = append(refused, runtime.Reject(e, errors.New("refused")))
			}
		}
		return errors.Join(refused...)
	}})
}

func (r itemRelease) schema(t *testing.T, codec string) *rig.ItemSchema {
	text := r.more + fmt.Sprintf(rig.ItemTable, `value: `+codec+` index: {name: "by_n" fields: "n"} `+r.options)
	if r.proto2 {
		text = strings.NewReplacer("string ", "optional string ", "uint32 ", "optional uint32 ").Replace(text)
	}
	text = strings.TrimSuffix(text, "}\n") + r.fields + "}\n"
	return rig.ItemOf(t, t.Name(), strings.Replace(text, r.edit[0], r.edit[1], 1))
}

// start starts the release on a store, and waits until it has caught up.
func (r itemRelease) start(
	t *testing.T, codec string, b rig.Backend, dir string, log *kvtest.Log, o rig.RunOptions,
) *rig.FoldRun {
	t.Helper()
	s := r.schema(t, codec)
	o.Table = append(o.Table, runtime.WithValidator(ruleInOption{}))
	if r.validator != nil {
		o.Table = append(o.Table, runtime.WithValidator(r.validator))
	}
	if r.hook != "" {
		o.Table = append(o.Table, refusingHook(r.hook))
	}
	if r.derive != "" {
		_, config := runtime.NewDerived(s.Desc(), func(m *rig.Item) (int, error) {
			if m.Get("text").String() == r.derive {
				return 0, errors.New("refused")
			}
			return 1, nil
		})
		o.Table = append(o.Table, runtime.OptionsOf(config)...)
	}
	l := rig.BeginRun(t, b, dir, log, s, o)
	if err := l.Fold.WaitHydrated(testkit.Context(t)); err != nil {
		t.Fatal(err)
	}
	return l
}

// answersAndEnd returns all that the node tells its readers, and closes it.
func answersAndEnd(l *rig.FoldRun) map[string]string {
	l.T.Helper()
	defer l.End()
	all := l.Rows()
	for id := range releaseRows {
		row, ok, err := l.Table.Get(testkit.Context(l.T), rig.ItemKey{ID: id})
		all["Get "+id] = fmt.Sprint(ok, err)
		if ok {
			all["Get "+id] += row.Get("text").String()
		}
	}
	for entry := range rig.Dump(l.T, l.Store, store.SpaceIndex) {
		all[entry] = "index entry"
	}
	for rej, err := range l.Fold.Rejected(testkit.Context(l.T)) {
		all[fmt.Sprint(rej, err)] = "rejection"
	}
	all["rejected keys"] = fmt.Sprint(l.Fold.Status().RejectedKeys)
	return all
}

// releaseRows has the binary and the JSON form of each row, without its id. Each pair of releases disagrees about some of them.
var releaseRows = map[string][2]string{
	"good":     {rig.ItemProto("", 1, "good", 1), `"n":1,"text":"good","kind":1`},
	"bad":      {rig.ItemProto("", 1, "bad", 1), `"n":1,"text":"bad","kind":1`},
	"long":     {rig.ItemProto("", 2, strings.Repeat("long", 15), 1), `"kind":1,"text":"` + strings.Repeat("long", 15) + `"`},
	"auto":     {rig.ItemProto("", 2, "auto", 2), `"n":2,"text":"auto","kind":2`},
	"named":    {rig.ItemProto("", 2, "named", 2), `"n":2,"text":"named","kind":"KIND_AUTO"`},
	"kindless": {rig.ItemProto("", 3, "kindless", 0), `"n":3,"text":"kindless"`},
	"extra":    {rig.ItemProto("", 3, "extra", 1) + "\x2a\x01\xff", `"text":"extra","kind":1,"extra":30`},
	"wide":     {rig.ItemProto("", 3, "wide", 1) + "\x30\x80\x80\x80\x80\x20", `"text":"wide","kind":1,"wide":8589934592`},
	"broken":   {"\xff", `"n":`},
}

func writeReleaseRows(t *testing.T, log *kvtest.Log, codec string) {
	for _, id := range slices.Sorted(maps.Keys(releaseRows)) {
		value := fmt.Sprintf("\x0a%c%s%s", len(id), id, releaseRows[id][0])
		if codec != "CODEC_PROTO" {
			value = fmt.Sprintf(`{"id":%q,%s}`, id, releaseRows[id][1])
		}
		log.Set("item."+id, value)
		if id == "good" {
			log.Set("item.misplaced", value)
		}
	}
	if _, err := log.Put(testkit.Context(t), "item.json", []byte(rig.ItemJSON("json", 4, "json")), kv.PutOptions{ContentType: rig.TypeJSON}); err != nil {
		t.Fatal(err)
	}
}

// releasePair is a release and the next one.
type releasePair struct {
	before, after itemRelease
	// agree is true if both give the same answers.
	agree bool
	// onlyIn is the only codec that allows the change, or "".
	onlyIn string
	// forward is true if a node can't be rolled back to the same rows: no start passes served rows to an Apply hook.
	forward bool
}

func releasePairs() map[string]releasePair {
	const two, three = "enum Kind { KIND_OFF = 0; KIND_ON = 1; }\n", "enum Kind { KIND_OFF = 0; KIND_ON = 1; KIND_AUTO = 2; }\n"
	const validate, drop = "validate: true ", "on_reject: ON_REJECT_DROP_ROW "
	rule := [2]string{"text = 3", "text = 3 [deprecated = true]"}
	type r = itemRelease
	return map[string]releasePair{
		"a new field":       {after: r{fields: "string extra = 5;"}},
		"a removed field":   {before: r{fields: "string extra = 5;"}},
		"a wider field":     {before: r{fields: "int32 wide = 6;"}, after: r{fields: "int64 wide = 6;"}, onlyIn: "CODEC_PROTOJSON"},
		"bytes to a string": {before: r{fields: "bytes extra = 5;"}, after: r{fields: "string extra = 5;"}, onlyIn: "CODEC_PROTO"},
		"a renamed field": {
			before: r{fields: "int64 wide = 6;"}, after: r{fields: `int64 broad = 6 [json_name = "wide"];`}, agree: true,
		},
		"a new oneof": {
			before: r{fields: "int32 kind = 4; int64 wide = 6;"}, after: r{fields: "oneof either { int32 kind = 4; int64 wide = 6; }"},
			onlyIn: "CODEC_PROTOJSON",
		},
		"a new enum value": {
			before: r{options: validate, fields: "Kind kind = 4;", more: two}, after: r{options: validate, fields: "Kind kind = 4;", more: three},
		},
		"a new enum value beside a hook": {
			before: r{options: validate, fields: "Kind kind = 4;", more: two, hook: "auto"},
			after:  r{options: validate, fields: "Kind kind = 4;", more: three, hook: "auto"},
		},
		"a removed required field": {before: r{proto2: true, fields: "required Kind kind = 4;", more: three}, after: r{proto2: true}},
		"a new index":              {after: r{options: `index: {name: "by_text" fields: "text"}`}},
		"also_read":                {after: r{options: "also_read: CODEC_PROTOJSON"}, onlyIn: "CODEC_PROTO"},
		"another codec":            {after: r{edit: [2]string{"CODEC_PROTO ", "CODEC_PROTOJSON "}}, onlyIn: "CODEC_PROTO"},
		"bind":                     {after: r{options: "bind: BIND_FILL"}},
		"max_value_bytes":          {after: r{options: "max_value_bytes: 64"}},
		"on_reject":                {after: r{options: drop}, agree: true},
		"validate":                 {before: r{edit: rule}, after: r{options: validate, edit: rule}},
		"a relaxed rule":           {before: r{options: validate, edit: rule}, after: r{options: validate}},
		"a stricter rule":          {before: r{options: validate + drop}, after: r{options: validate + drop, edit: rule}},
		"another validator":        {before: r{options: validate}, after: r{options: validate, validator: rig.NoBad{}}},
		"another derived value":    {before: r{derive: "bad"}, after: r{derive: "auto"}},
		"a removed derived value":  {before: r{derive: "bad", hook: "auto"}, after: r{hook: "auto"}},
		"a corrected hook":         {before: r{hook: "bad"}, after: r{hook: "none"}, forward: true},
		"a removed hook":           {before: r{options: drop, hook: "bad"}, after: r{options: drop}, forward: true},
	}
}

// TestSameReleaseSameRows compares nodes that have lived through another release with a new node.
func TestSameReleaseSameRows(t *testing.T) {
	t.Parallel()
	for name, pair := range releasePairs() {
		for i, codec := range []string{"CODEC_PROTO", "CODEC_PROTOJSON"} {
			if pair.onlyIn == "" || pair.onlyIn == codec {
				t.Run(name+"/"+codec, func(t *testing.T) {
					testkit.Sample(t, 4)
					compareReleases(t, pair, codec, rig.Backends[(len(name)+i)%len(rig.Backends)])
				})
			}
		}
	}
}

func compareReleases(t *testing.T, pair releasePair, codec string, b rig.Backend) {
	log := kvtest.NewLog(kvtest.Options{Bucket: "test", Limits: kvtest.Limits{Evicts: true}})
	start := func(r itemRelease, dir string) *rig.FoldRun {
		return r.start(t, codec, b, dir, log, rig.RunOptions{Prepare: refoldRows(3)})
	}
	same := func(node string, l *rig.FoldRun, want map[string]string) {
		t.Helper()
		if diff := rig.DiffMaps(answersAndEnd(l), want); diff != "" {
			t.Errorf("a node that was %s differs from a new one:\n%s", node, diff)
		}
	}
	oldHost, absentHost, artifacts := t.TempDir(), t.TempDir(), t.TempDir()
	log.Set("anchor", "")
	start(pair.after, absentHost).End()
	writeReleaseRows(t, log, codec)

	exporter := start(pair.before, oldHost)
	if _, err := exporter.Fold.Export(testkit.Context(t), filepath.Join(artifacts, "x")); err != nil {
		t.Fatal(err)
	}
	before, after := answersAndEnd(exporter), answersAndEnd(start(pair.after, t.TempDir()))
	if maps.Equal(before, after) != pair.agree {
		t.Errorf("the releases should agree: %v; they differ in:\n%s", pair.agree, rig.DiffMaps(before, after))
	}
	same("upgraded", start(pair.after, oldHost), after)
	same("restarted", start(pair.after, oldHost), after)
	if !pair.forward {
		same("rolled back", start(pair.before, oldHost), before)
	}

	log.EvictTo(log.Set("anchor", ""))
	source := &artifact.LocalSource{Dir: artifacts, Scratch: t.TempDir(), Artifact: artifact.Options{Kinds: rig.StoreKinds()}}
	same("restored", pair.after.start(t, codec, b, absentHost, log, rig.RunOptions{Repair: runtime.RepairOptions{Scratch: t.TempDir(), Source: source}}), after)
}

var linkedTypes atomic.Int32

// A type can't be unlinked within one process, so this pair of releases has no rollback.
func TestSameRowsOnceATypeIsLinked(t *testing.T) {
	name := fmt.Sprint("Linked", linkedTypes.Add(1))
	r := itemRelease{more: `import "google/protobuf/any.proto";`, fields: "google.protobuf.Any any = 5; message " + name + " { int32 n = 1; }"}
	log, dir := rig.NewLog(), t.TempDir()
	log.Set("item.good", `{"id":"good","any":{"@type":"example.com/item.v1.Item.`+name+`","n":1}}`)
	log.Set("item.bad", `{"id":"bad","any":{"@type":"example.com/item.v1.Item.`+name+`","n":"x"}}`)
	start := func(dir string) *rig.FoldRun {
		return r.start(t, "CODEC_PROTOJSON", rig.Backends[0], dir, log, rig.RunOptions{})
	}
	old := start(dir)
	before := answersAndEnd(old)
	if err := protoregistry.GlobalTypes.RegisterMessage(dynamicpb.NewMessageType(old.Schema.Message.Descriptor().Messages().ByName(protoreflect.Name(name)))); err != nil {
		t.Fatal(err)
	}
	after := answersAndEnd(start(t.TempDir()))
	if diff := rig.DiffMaps(answersAndEnd(start(dir)), after); diff != "" || maps.Equal(before, after) {
		t.Errorf("before %v, after %v, the upgraded node differs in:\n%s", before, after, diff)
	}
}

type countingValidator struct{ calls atomic.Int32 }

func (v *countingValidator) Validate(m proto.Message) error {
	v.calls.Add(1)
	return rig.NoBad{}.Validate(m)
}

func TestARestartChecksOnlyTheRejectedValues(t *testing.T) {
	v, log, dir := new(countingValidator), rig.NewLog(), t.TempDir()
	r := itemRelease{options: "validate: true", validator: v}
	writeReleaseRows(t, log, "CODEC_PROTO")
	r.start(t, "CODEC_PROTO", rig.Backends[0], dir, log, rig.RunOptions{}).End()
	v.calls.Store(0)
	r.start(t, "CODEC_PROTO", rig.Backends[0], dir, log, rig.RunOptions{}).End()
	if n := v.calls.Load(); n != 1 {
		t.Errorf("%d values were validated, want the one that was rejected", n)
	}
}

// A node that failed to start could never receive the corrected row.
func TestANewFieldFailsNoStart(t *testing.T) {
	const halt = "on_reject: ON_REJECT_HALT"
	log, dir := rig.NewLog(), t.TempDir()
	log.Set("item.a", `{"id":"a","extra":30}`)
	itemRelease{options: halt}.start(t, "CODEC_PROTOJSON", rig.Backends[0], dir, log, rig.RunOptions{}).End()
	next := itemRelease{options: halt, fields: "string extra = 5;"}
	l := next.start(t, "CODEC_PROTOJSON", rig.Backends[0], dir, log, rig.RunOptions{Table: []runtime.TableOption{runtime.Resident()}})
	defer l.End()
	if rows := l.Rows(); len(rows) != 0 || l.Fold.Status().RejectedKeys != 1 {
		t.Errorf("rows %v, and %d rejected keys", rows, l.Fold.Status().RejectedKeys)
	}
	log.Set("item.a", rig.ItemJSON("a", 1, "corrected"))
	l.CaughtUp()
	if got := rig.SortedRows(l.Rows()); got != "a corrected@2" {
		t.Errorf("rows %s", got)
	}
}

// Earlier versions of fold try a rejected value again only if the schema's record asks for a refold.
func TestAStricterRuleCanBeRolledBackToAnEarlierVersion(t *testing.T) {
	log, dir := rig.NewLog(), t.TempDir()
	putTexts(t, log, "a", "bad")
	itemRelease{options: "validate: true"}.start(t, "CODEC_PROTO", rig.Backends[0], dir, log, rig.RunOptions{}).End()
	noRefold := rig.RunOptions{Events: runtime.Events{Rebuild: func(p runtime.RebuildProgress) { t.Errorf("this version refolds: %+v", p) }}}
	for range 2 {
		l := itemRelease{options: "validate: true", validator: rig.NoBad{}}.start(t, "CODEC_PROTO", rig.Backends[0], dir, log, noRefold)
		if v := schema.Classify(l.Record(), l.Schema.Table.Record()); v.Class != schema.Refold {
			t.Errorf("the record asks for %v", v.Class)
		}
		l.End()
	}
}

func TestAHookGetsOnlyTheRejectedValuesThatAreCurrent(t *testing.T) {
	log, dir := rig.NewLog(), t.TempDir()
	putTexts(t, log, "a", "bad", "b", "bad", "c", "bad", "d", "good")
	itemRelease{hook: "bad"}.start(t, "CODEC_PROTO", rig.Backends[0], dir, log, rig.RunOptions{}).End()
	putTexts(t, log, "a", "new")
	log.Remove("item.b")
	var got []string
	failed := false
	hook := runtime.WithHooks(runtime.Hooks[rig.ItemKey, *rig.Item]{Apply: func(_ context.Context, events []runtime.Event[rig.ItemKey, *rig.Item]) error {
		for _, e := range events {
			if e.Key.ID == "c" && !failed {
				failed = true
				return errors.New("not yet")
			}
			got = append(got, fmt.Sprint(e.Key.ID, e.Rev.Seq()))
		}
		return nil
	}})
	l := itemRelease{}.start(t, "CODEC_PROTO", rig.Backends[0], dir, log, rig.RunOptions{Table: []runtime.TableOption{hook}})
	defer l.End()
	if rows := rig.SortedRows(l.Rows()); rows != "a new@5, c bad@3, d good@4" || fmt.Sprint(got) != "[a5 b6 c3]" {
		t.Errorf("rows %s, events %v", rows, got)
	}
}

// BenchmarkRestart starts a fold on a Pebble store of 100,000 rows, and waits until it has caught up.
func BenchmarkRestart(b *testing.B) {
	plain, small := fmt.Sprintf(rig.ItemTable, ""), fmt.Sprintf(rig.ItemTable, "max_value_bytes: 14")
	pebble := rig.Backends[slices.IndexFunc(rig.Backends, func(b rig.Backend) bool { return b.Name == "pebble" })]
	log := rig.NewLog()
	for i := range 100_000 {
		log.Set(fmt.Sprint("item.k", i), rig.ItemProto(fmt.Sprint("k", i), 1, "some text of a row", 0))
	}
	for _, c := range []struct {
		name    string
		schemas []string
		hook    runtime.TableOption
	}{
		{"none rejected", []string{plain}, nil},
		{"a changed field", []string{plain, strings.Replace(plain, "string text", "string extra = 5; string text", 1)}, nil},
		{"all rejected", []string{small}, nil},
		{"all rejected by a hook", []string{plain}, refusingHook("some text of a row")},
	} {
		b.Run(c.name, func(b *testing.B) {
			dir, starts := b.TempDir(), 0
			start := func() {
				starts++
				l := rig.BeginRun(b, pebble, dir, log, rig.ItemOf(b, c.name, c.schemas[starts%len(c.schemas)]), rig.RunOptions{Table: []runtime.TableOption{c.hook}})
				if err := l.Fold.WaitHydrated(testkit.Context(b)); err != nil {
					b.Fatal(err)
				}
				l.End()
			}
			start()
			for b.Loop() {
				start()
			}
		})
	}
}

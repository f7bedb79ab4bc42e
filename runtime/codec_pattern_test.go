package runtime_test

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/testkit"
	matchedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1"
	mf "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1/matchedv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

const pathIndex = `index: {name: "by_path" path: "text"} `

func itemWith(t testing.TB, options string) *rig.ItemSchema {
	return rig.ItemOf(t, options, fmt.Sprintf(rig.ItemTable, options))
}

// putTexts writes items as another client would. It takes pairs of an ID and a text.
func putTexts(t testing.TB, log *kvtest.Log, pairs ...string) {
	for pair := range slices.Chunk(pairs, 2) {
		if _, err := log.Put(testkit.Context(t), "item."+pair[0], []byte(rig.ItemProto(pair[0], 0, pair[1], 0)), kv.PutOptions{}); err != nil {
			t.Fatal(err)
		}
	}
}

// wantServed compares the IDs of the rows and of the rejected keys, and verifies the indexes.
func wantServed(l *rig.FoldRun, rows, rejected string) {
	l.T.Helper()
	l.CaughtUp()
	gotRows, gotRejected := strings.Join(slices.Sorted(maps.Keys(l.Rows())), ""), ""
	for _, key := range slices.Sorted(maps.Keys(rig.Dump(l.T, l.Store, store.SpaceRejected))) {
		gotRejected += strings.TrimPrefix(store.NATSKey([]byte(key)), "item.")
	}
	if gotRows != rows || gotRejected != rejected {
		l.T.Errorf("%v serves %q and rejects %q; want %q and %q", l.Schema, gotRows, gotRejected, rows, rejected)
	}
	if report, err := l.Fold.VerifyIndexes(testkit.Context(l.T)); err != nil || report.Err() != nil {
		l.T.Error(err, report.Err())
	}
}

func TestAnInvalidPatternLeavesTheLastGoodRow(t *testing.T) {
	for kind, texts := range map[string][2]string{"host": {"a.com", "a.com:80"}, "path": {"/a", "/a/*"}, "cidr": {"10.0.0.0/8", "10.0.0.1/8"}} {
		log := rig.NewLog()
		run := rig.BeginRun(t, rig.Backends[0], t.TempDir(), log, itemWith(t, `index: {name: "by_text" `+kind+`: "text"}`), rig.RunOptions{})
		putTexts(t, log, "a", texts[0])
		wantServed(run, "a", "")
		putTexts(t, log, "a", texts[1], "b", texts[1])
		wantServed(run, "a", "ab")
		if got, want := run.Rows()["a"], "a "+texts[0]+"@1 stale VALIDATION"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		putTexts(t, log, "a", texts[0], "b", texts[0])
		wantServed(run, "ab", "")
		run.End()
	}
}

func TestAnInvalidPatternInTheKeyIsRejected(t *testing.T) {
	log := rig.NewLog()
	putTexts(t, log, "a", "", "1", "") // a number is no host
	run := rig.BeginRun(t, rig.Backends[0], t.TempDir(), log, itemWith(t, `bind: BIND_FILL index: {name: "by_id" host: "id"}`), rig.RunOptions{})
	defer run.End()
	wantServed(run, "a", "1")
}

func TestAddingAndRemovingAPatternIndexRechecksRows(t *testing.T) {
	log, dir := rig.NewLog(), t.TempDir()
	putTexts(t, log, "a", "/a", "b", "b.com")
	for _, step := range []struct{ options, rows, rejected string }{
		{"", "ab", ""}, {pathIndex, "ab", "b"}, {`index: {name: "by_path" host: "text"}`, "ab", "a"},
		{pathIndex + "on_reject: ON_REJECT_DROP_ROW", "a", "b"}, {"", "ab", ""},
	} {
		run := rig.BeginRun(t, rig.Backends[0], dir, log, itemWith(t, step.options), rig.RunOptions{})
		wantServed(run, step.rows, step.rejected)
		run.SameAsFresh(rig.Backends[0])
		run.End()
	}
}

// uncheckedStore returns the directory of a store that has the schema s and has accepted every value.
func uncheckedStore(t *testing.T, b rig.Backend, log *kvtest.Log, s *rig.ItemSchema) string {
	dir := t.TempDir()
	run := rig.BeginRun(t, b, dir, log, itemWith(t, ""), rig.RunOptions{})
	run.CaughtUp()
	run.End()
	st := rig.OpenStore(t, b, dir)
	record := store.Op{Key: store.MetaKey(store.MetaSchema + "item.v1.Item"), Value: []byte(s.Table.Record())}
	if err := errors.Join(st.Apply(testkit.Context(t), &store.Batch{Ops: []store.Op{record}}, st.Cursor()), st.Close()); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestUpgradeChecksStoredPatternsOnce(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, s := rig.NewLog(), itemWith(t, pathIndex)
		putTexts(t, log, "a", "/a/*", "b", "/b*", "c", "/c%20", "d", "=/d", "e", "e")
		for failAt, failed := 1, true; failed; failAt++ { // each commit of the upgrade fails once
			dir, errFull := uncheckedStore(t, b, log, s), errors.New("disk full")
			run, err := rig.TryRun(t, b, dir, log, s, rig.RunOptions{Prepare: refoldRows(2), BeforeApply: func(n int, _ *store.Batch, _ kv.Cursor) error {
				if n == failAt {
					return errFull
				}
				return nil
			}})
			failed = errors.Is(err, errFull)
			var o rig.RunOptions
			if err == nil {
				_ = run.Fold.Close() // a later commit may have failed
				o.Events.Rebuild = func(runtime.RebuildProgress) { t.Error("the rows were checked again") }
			} else if !failed {
				t.Fatal(err)
			}
			run = rig.BeginRun(t, b, dir, log, s, o)
			wantServed(run, "abcde", "ae")
			run.SameAsFresh(b)
			for _, path := range []string{"/b*", "/c%20", "/d"} {
				if rows := rig.Collect(t, runtime.MatchIndex(testkit.Context(t), run.Table, "by_path", runtime.IndexKey{}, runtime.MatchKey{Path: path})); len(rows) != 1 {
					t.Errorf("%d rows match %s", len(rows), path)
				}
			}
			run.End()
		}
	})
}

func TestStoredPatternsDoNotHalt(t *testing.T) {
	const options = `index: {name: "by_host" host: "text"} on_reject: ON_REJECT_HALT `
	log := rig.NewLog()
	putTexts(t, log, "a", "good", "b", "b:80")
	old := itemWith(t, options+"validate: true")
	for _, s := range []*rig.ItemSchema{old, itemWith(t, options)} { // the second upgrade also changes the schema
		run := rig.BeginRun(t, rig.Backends[0], uncheckedStore(t, rig.Backends[0], log, old), log, s, rig.RunOptions{})
		wantServed(run, "ab", "b")
		run.End()
	}
}

// settingText is a validator that overwrites the field text.
type settingText string

func (text settingText) Validate(m proto.Message) error {
	r := m.ProtoReflect()
	r.Set(r.Descriptor().Fields().ByName("text"), protoreflect.ValueOfString(string(text)))
	return nil
}

func TestAValidatorCannotChangeTheVerdictOnAPattern(t *testing.T) {
	s := itemWith(t, `index: {name: "by_host" host: "text"} validate: true`)
	for _, v := range []settingText{"good", "b:80"} {
		log := rig.NewLog()
		putTexts(t, log, "a", "good", "b", "b:80")
		f := rig.StartCodec(t, log, s.Desc(), runtime.Options{Validator: v})
		f.UpToDate(t)
		rejected := rig.Collect(t, f.Table.Rejected(t.Context()))
		if len(rejected) != 1 || rejected[0].Key != "item.b" {
			t.Errorf("a validator that sets %q leads to the rejections %v", v, rejected)
		}
	}
}

func TestRefusedPatternsCanBeMendedAndDeleted(t *testing.T) {
	ctx, log := testkit.Context(t), rig.NewLog()
	rules := mf.NewRuleWriter(log)
	for path, advice := range map[string]string{"/a/*": `write "/api"`, "/a*": `write "/api"`, "=/x%2Fy": `write "/a b"`} {
		rule := &matchedv1.Rule{Path: path}
		_, err := rules.Put(ctx, rule)
		if rej, ok := errors.AsType[*runtime.Rejection](err); !ok || rej.Field != "path" || !strings.Contains(err.Error(), advice) {
			t.Errorf("put %s: %v", path, err)
		}
		setRule(t, log, rule)
		_, err = rules.Mutate(ctx, mf.RuleKey{}, func(r *matchedv1.Rule, _ bool) (*matchedv1.Rule, error) {
			r.Path = "/a"
			return r, nil
		})
		if err != nil {
			t.Errorf("mend %s: %v", path, err)
		}
	}
	key := mf.SiteKey{Tenant: "t", Domain: "a.*.com"}
	rig.Set(t, log, key.String(), &matchedv1.Site{})
	s := rig.OpenStore(t, rig.Backends[0], t.TempDir())
	m := startMatched(t, log, s)
	before := len(rig.Dump(t, s, store.SpaceRejected))
	if err := mf.NewSiteWriter(log).Delete(ctx, key); err != nil {
		t.Fatal(err)
	}
	m.CaughtUp(t, log)
	if after := len(rig.Dump(t, s, store.SpaceRejected)); before != 1 || after != 0 {
		t.Errorf("%d rejected keys before the delete, and %d after it", before, after)
	}
}

func TestAnUnsetPatternRejectsNoRow(t *testing.T) {
	for _, kind := range []string{"host", "cidr"} {
		log, s := rig.NewLog(), itemWith(t, `index: {name: "by_id" host: "id"} index: {name: "by_text" `+kind+`: "text"}`)
		putTexts(t, log, "a", "")
		upgraded, indexAdded := uncheckedStore(t, rig.Backends[0], log, s), uncheckedStore(t, rig.Backends[0], log, itemWith(t, ""))
		for _, dir := range []string{upgraded, indexAdded, t.TempDir()} {
			run := rig.BeginRun(t, rig.Backends[0], dir, log, s, rig.RunOptions{})
			wantServed(run, "a", "")
			for name, want := range map[string]int{"by_id": 1, "by_text": 0} {
				if rows := rig.Collect(t, runtime.MatchIndex(testkit.Context(t), run.Table, name, runtime.IndexKey{}, runtime.MatchKey{Host: "a"})); len(rows) != want {
					t.Errorf("%s: %d rows match in %s, want %d", kind, len(rows), name, want)
				}
			}
			run.End()
		}
	}
}

func TestARepairRejectsInvalidPatterns(t *testing.T) {
	log, dir, s := rig.NewLog(), t.TempDir(), itemWith(t, pathIndex)
	putTexts(t, log, "a", "/a", "c", "/c")
	run := rig.BeginRun(t, rig.Backends[0], dir, log, s, rig.RunOptions{})
	wantServed(run, "ac", "")
	run.End()

	deleted := log.Remove("item.c")
	putTexts(t, log, "a", "/a/*", "b", "/b/*")
	log.EvictTo(deleted + 1) // only a repair removes c now
	run = rig.BeginRun(t, rig.Backends[0], dir, log, s, rig.RunOptions{})
	defer run.End()
	wantServed(run, "a", "ab")
	if got, want := run.Rows()["a"], "a /a@1 stale VALIDATION"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAnImportRejectsInvalidPatterns(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		for exporter, served := range map[string]string{"": "ab", pathIndex: "a"} {
			log, out, into := rig.NewLog(), filepath.Join(t.TempDir(), "artifact"), filepath.Join(t.TempDir(), "store")
			putTexts(t, log, "a", "/a", "b", "/b/*")
			run := rig.BeginRun(t, b, t.TempDir(), log, itemWith(t, exporter), rig.RunOptions{})
			run.CaughtUp()
			if _, err := run.Fold.Export(testkit.Context(t), out); err != nil {
				t.Fatal(err)
			}
			run.End()
			if _, err := artifact.Import(testkit.Context(t), out, into, artifact.Options{Kinds: rig.StoreKinds()}); err != nil {
				t.Fatal(err)
			}
			imported := rig.Backend{Name: b.Name, Open: func(dir string) (store.Store, error) { return rig.OpenExport(b, dir) }}
			run = rig.BeginRun(t, imported, into, log, itemWith(t, pathIndex), rig.RunOptions{})
			wantServed(run, served, "b")
			putTexts(t, log, "b", "/b")
			wantServed(run, "ab", "")
			run.SameAsFresh(b)
			run.End()
		}
	})
}

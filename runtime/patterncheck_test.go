package fold_test

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	matchedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1"
	mf "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1/matchedv1fold"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

const pathIndex = `index: {name: "by_path" path: "text"} `

func itemWith(t testing.TB, options string) *itemSchema {
	return itemOf(t, options, fmt.Sprintf(itemTable, options))
}

// putTexts writes items as another client would. It takes pairs of an ID and a text.
func putTexts(t testing.TB, log *kvtest.Log, pairs ...string) {
	for pair := range slices.Chunk(pairs, 2) {
		if _, err := log.Put(testkit.Context(t), "item."+pair[0], []byte(itemProto(pair[0], 0, pair[1], 0)), kv.PutOptions{}); err != nil {
			t.Fatal(err)
		}
	}
}

// wantServed compares the IDs of the rows and of the rejected keys, and verifies the indexes.
func (l *foldRun) wantServed(rows, rejected string) {
	l.t.Helper()
	l.caughtUp()
	gotRows, gotRejected := strings.Join(slices.Sorted(maps.Keys(l.rows())), ""), ""
	for _, key := range slices.Sorted(maps.Keys(dump(l.t, l.store, store.SpaceRejected))) {
		gotRejected += strings.TrimPrefix(store.NATSKey([]byte(key)), "item.")
	}
	if gotRows != rows || gotRejected != rejected {
		l.t.Errorf("%v serves %q and rejects %q; want %q and %q", l.of, gotRows, gotRejected, rows, rejected)
	}
	if report, err := l.f.VerifyIndexes(testkit.Context(l.t)); err != nil || report.Err() != nil {
		l.t.Error(err, report.Err())
	}
}

func TestAnInvalidPatternLeavesTheLastGoodRow(t *testing.T) {
	for kind, texts := range map[string][2]string{"host": {"a.com", "a.com:80"}, "path": {"/a", "/a/*"}, "cidr": {"10.0.0.0/8", "10.0.0.1/8"}} {
		log := newLog()
		run := begin(t, backends[0], t.TempDir(), log, itemWith(t, `index: {name: "by_text" `+kind+`: "text"}`), runOptions{})
		putTexts(t, log, "a", texts[0])
		run.wantServed("a", "")
		putTexts(t, log, "a", texts[1], "b", texts[1])
		run.wantServed("a", "ab")
		if got, want := run.rows()["a"], "a "+texts[0]+"@1 stale VALIDATION"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		putTexts(t, log, "a", texts[0], "b", texts[0])
		run.wantServed("ab", "")
		run.end()
	}
}

func TestAnInvalidPatternInTheKeyIsRejected(t *testing.T) {
	log := newLog()
	putTexts(t, log, "a", "", "1", "") // a number is no host
	run := begin(t, backends[0], t.TempDir(), log, itemWith(t, `bind: BIND_FILL index: {name: "by_id" host: "id"}`), runOptions{})
	defer run.end()
	run.wantServed("a", "1")
}

func TestAddingAndRemovingAPatternIndexRechecksRows(t *testing.T) {
	log, dir := newLog(), t.TempDir()
	putTexts(t, log, "a", "/a", "b", "b.com")
	for _, step := range []struct{ options, rows, rejected string }{
		{"", "ab", ""}, {pathIndex, "ab", "b"}, {`index: {name: "by_path" host: "text"}`, "ab", "a"},
		{pathIndex + "on_reject: ON_REJECT_DROP_ROW", "a", "b"}, {"", "ab", ""},
	} {
		run := begin(t, backends[0], dir, log, itemWith(t, step.options), runOptions{})
		run.wantServed(step.rows, step.rejected)
		run.sameAsFresh(backends[0])
		run.end()
	}
}

// uncheckedStore returns the directory of a store that has the schema s and has accepted every value.
func uncheckedStore(t *testing.T, b backend, log *kvtest.Log, s *itemSchema) string {
	dir := t.TempDir()
	run := begin(t, b, dir, log, itemWith(t, ""), runOptions{})
	run.caughtUp()
	run.end()
	st := openStore(t, b, dir)
	record := store.Op{Key: store.MetaKey(store.MetaSchema + "item.v1.Item"), Value: []byte(s.table.Record())}
	if err := errors.Join(st.Apply(testkit.Context(t), &store.Batch{Ops: []store.Op{record}}, st.Cursor()), st.Close()); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestUpgradeChecksStoredPatternsOnce(t *testing.T) {
	eachBackend(t, func(t *testing.T, b backend) {
		log, s := newLog(), itemWith(t, pathIndex)
		putTexts(t, log, "a", "/a/*", "b", "/b*", "c", "/c%20", "d", "=/d", "e", "e")
		for failAt, failed := 1, true; failed; failAt++ { // each commit of the upgrade fails once
			dir, errFull := uncheckedStore(t, b, log, s), errors.New("disk full")
			run, err := tryRun(t, b, dir, log, s, runOptions{rows: 2, apply: func(n int, _ *store.Batch, _ kv.Cursor) error {
				if n == failAt {
					return errFull
				}
				return nil
			}})
			failed = errors.Is(err, errFull)
			var o runOptions
			if err == nil {
				_ = run.f.Close() // a later commit may have failed
				o.events.Rebuild = func(fold.RebuildProgress) { t.Error("the rows were checked again") }
			} else if !failed {
				t.Fatal(err)
			}
			run = begin(t, b, dir, log, s, o)
			run.wantServed("abcde", "ae")
			run.sameAsFresh(b)
			for _, path := range []string{"/b*", "/c%20", "/d"} {
				if rows := collect(t, fold.MatchIndex(testkit.Context(t), run.table, "by_path", fold.IndexKey{}, fold.MatchKey{Path: path})); len(rows) != 1 {
					t.Errorf("%d rows match %s", len(rows), path)
				}
			}
			run.end()
		}
	})
}

func TestStoredPatternsDoNotHalt(t *testing.T) {
	const options = `index: {name: "by_host" host: "text"} on_reject: ON_REJECT_HALT `
	log := newLog()
	putTexts(t, log, "a", "good", "b", "b:80")
	old := itemWith(t, options+"validate: true")
	for _, s := range []*itemSchema{old, itemWith(t, options)} { // the second upgrade also changes the schema
		run := begin(t, backends[0], uncheckedStore(t, backends[0], log, old), log, s, runOptions{})
		run.wantServed("ab", "b")
		run.end()
	}
}

func TestRefusedPatternsCanBeMendedAndDeleted(t *testing.T) {
	ctx, log := testkit.Context(t), newLog()
	rules := mf.NewRuleWriter(log)
	for path, advice := range map[string]string{"/a/*": `write "/api"`, "/a*": `write "/api"`, "=/x%2Fy": `write "/a b"`} {
		rule := &matchedv1.Rule{Path: path}
		_, err := rules.Put(ctx, rule)
		if rej, ok := errors.AsType[*fold.Rejection](err); !ok || rej.Field != "path" || !strings.Contains(err.Error(), advice) {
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
	set(t, log, key.String(), &matchedv1.Site{})
	s := openStore(t, backends[0], t.TempDir())
	m := startMatched(t, log, s)
	before := len(dump(t, s, store.SpaceRejected))
	if err := mf.NewSiteWriter(log).Delete(ctx, key); err != nil {
		t.Fatal(err)
	}
	m.caughtUp(t, log)
	if after := len(dump(t, s, store.SpaceRejected)); before != 1 || after != 0 {
		t.Errorf("%d rejected keys before the delete, and %d after it", before, after)
	}
}

func TestAnUnsetPatternRejectsNoRow(t *testing.T) {
	for _, kind := range []string{"host", "cidr"} {
		log, s := newLog(), itemWith(t, `index: {name: "by_id" host: "id"} index: {name: "by_text" `+kind+`: "text"}`)
		putTexts(t, log, "a", "")
		upgraded, indexAdded := uncheckedStore(t, backends[0], log, s), uncheckedStore(t, backends[0], log, itemWith(t, ""))
		for _, dir := range []string{upgraded, indexAdded, t.TempDir()} {
			run := begin(t, backends[0], dir, log, s, runOptions{})
			run.wantServed("a", "")
			for name, want := range map[string]int{"by_id": 1, "by_text": 0} {
				if rows := collect(t, fold.MatchIndex(testkit.Context(t), run.table, name, fold.IndexKey{}, fold.MatchKey{Host: "a"})); len(rows) != want {
					t.Errorf("%s: %d rows match in %s, want %d", kind, len(rows), name, want)
				}
			}
			run.end()
		}
	}
}

func TestARepairRejectsInvalidPatterns(t *testing.T) {
	log, dir, s := newLog(), t.TempDir(), itemWith(t, pathIndex)
	putTexts(t, log, "a", "/a", "c", "/c")
	run := begin(t, backends[0], dir, log, s, runOptions{})
	run.wantServed("ac", "")
	run.end()

	deleted := log.Remove("item.c")
	putTexts(t, log, "a", "/a/*", "b", "/b/*")
	log.EvictTo(deleted + 1) // only a repair removes c now
	run = begin(t, backends[0], dir, log, s, runOptions{})
	defer run.end()
	run.wantServed("a", "ab")
	if got, want := run.rows()["a"], "a /a@1 stale VALIDATION"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAnImportRejectsInvalidPatterns(t *testing.T) {
	eachBackend(t, func(t *testing.T, b backend) {
		for exporter, served := range map[string]string{"": "ab", pathIndex: "a"} {
			log, out, into := newLog(), filepath.Join(t.TempDir(), "artifact"), filepath.Join(t.TempDir(), "store")
			putTexts(t, log, "a", "/a", "b", "/b/*")
			run := begin(t, b, t.TempDir(), log, itemWith(t, exporter), runOptions{})
			run.caughtUp()
			if _, err := run.f.Export(testkit.Context(t), out); err != nil {
				t.Fatal(err)
			}
			run.end()
			if _, err := artifact.Import(testkit.Context(t), out, into, artifact.Options{Kinds: storeKinds()}); err != nil {
				t.Fatal(err)
			}
			imported := backend{b.name, func(dir string) (store.Store, error) { return openExport(b, dir) }}
			run = begin(t, imported, into, log, itemWith(t, pathIndex), runOptions{})
			run.wantServed(served, "b")
			putTexts(t, log, "b", "/b")
			run.wantServed("ab", "")
			run.sameAsFresh(b)
			run.end()
		}
	})
}

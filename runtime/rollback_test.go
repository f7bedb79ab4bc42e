package fold_test

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// release runs one version of the table with a journal, or a program without the table if s is nil.
func release(t *testing.T, dir string, log *kvtest.Log, s *itemSchema) *foldRun {
	t.Helper()
	l := begin(t, backends[0], dir, log, s, runOptions{journal: dayOfJournal})
	if err := l.f.WaitHydrated(testkit.Context(t)); err != nil {
		t.Fatal(err)
	}
	return l
}

// TestRollback lets a release with another schema write a bad row. The earlier release must open the store, and revert the row.
func TestRollback(t *testing.T) {
	v := versions(t)
	field := func(f string) *itemSchema {
		return itemOf(t, f, strings.Replace(fmt.Sprintf(itemTable, ""), "string text", f+"; string text", 1))
	}
	good, bad := itemProto("a", 1, "good", 0), itemProto("a", 2, "wrong", 0)
	goodJSON := itemJSON("a", 1, "good")
	for name, c := range map[string]struct {
		earlier, later *itemSchema
		key, good, bad string
	}{
		"an index is added":   {v["plain"], v["index"], "item.a", good, bad},
		"an index is retired": {v["index"], v["retired"], "item.a", good, bad},
		"a table is removed":  {v["index"], nil, "item.a", good, bad},
		"a codec is added":    {v["plain"], v["both"], "item.a", good, itemJSON("a", 2, "wrong")},
		"halting is removed":  {v["halt"], v["plain"], "item.a", good, "\xff\xff"},
		"a field is repeated": {field("string tag = 5"), field("repeated string tag = 5"), "item.a", good, bad},
		"a key gains a name":  {v["kinds"], v["more"], "item.a.KIND_ON", itemProto("a", 1, "good", 1), itemProto("a", 1, "wrong", 1)},
		"an enum gains a value": {jsonItem(t, "enum E { OFF = 0; } E e = 5"), jsonItem(t, "enum E { OFF = 0; GOLD = 1; } E e = 5"),
			"item.a", goodJSON, `{"id":"a","e":"GOLD"}`},
		"a field is renamed": {jsonItem(t, "string host = 5"), jsonItem(t, "string machine = 5"), "item.a", goodJSON, `{"id":"a","machine":"m"}`},
	} {
		t.Run(name, func(t *testing.T) {
			log, dir := newLog(), t.TempDir()
			before := log.Set(c.key, c.good)
			release(t, dir, log, c.earlier).end()
			l := release(t, dir, log, c.later)
			for range 2 {
				log.Set(c.key, c.bad)
				l.caughtUp()
			}
			l.end()

			l = release(t, dir, log, c.earlier)
			defer l.end()
			all := fold.PrefixOf(itemKey{}, 1)
			wantText(t, "changes", len(collect(t, l.table.Log(testkit.Context(t), all, time.Time{}))), "2")
			_, err := l.table.Revert(testkit.Context(t), all, toRevision(fold.Seq(before)))
			wantText(t, "rows and error", []any{sortedRows(l.rows()), err}, "[a good@4 <nil>]")
			l.sameAsFresh(backends[0])
		})
	}
}

func TestRollbackOfAStoreThatTheLaterReleaseCreated(t *testing.T) {
	v := versions(t)
	log, dir := newLog(), t.TempDir()
	log.Set("item.a", itemProto("a", 1, "good", 0))
	release(t, dir, log, v["retired"]).end()
	l := release(t, dir, log, v["index"])
	l.sameAsFresh(backends[0])
	l.end()

	log, dir = newLog(), t.TempDir()
	log.Set("item.b.KIND_AUTO", itemProto("b", 1, "y", 2))
	release(t, dir, log, v["more"]).end()
	refusedAt(t, backends[0], dir, log, v["kinds"], "- name KIND_AUTO of kind: 2")
	log.Remove("item.b.KIND_AUTO")
	release(t, dir, log, v["more"]).end()
	release(t, dir, log, v["kinds"]).end()

	with := func(options, field string) *itemSchema {
		return itemOf(t, field, strings.Replace(fmt.Sprintf(itemTable, options), "string text", field+"; string text", 1))
	}
	log, dir = newLog(), t.TempDir()
	release(t, dir, log, with("", "repeated string tag = 5")).end()
	release(t, dir, log, with("", "string tag = 5")).end()

	dir = t.TempDir()
	log.Set("item.a", itemJSON("a", 1, "good"))
	release(t, dir, log, with(`value: CODEC_PROTOJSON retired_index: "by_n"`, "string machine = 5")).end()
	release(t, dir, log, with(`value: CODEC_PROTOJSON index: {name: "by_n" fields: "n"}`, "string host = 5")).end()
}

func TestRollbackKeepsNoSecrets(t *testing.T) {
	plain := versions(t)["plain"]
	log, dir := newLog(), t.TempDir()
	log.Set("item.a", itemProto("a", 1, "purged", 0))
	before := log.Set("item.b", itemProto("b", 1, "private", 0))
	release(t, dir, log, plain).end()
	holds := func() []bool {
		files := filesUnder(t, dir, ".undo1")
		return []bool{bytes.Contains(files, []byte("purged")), bytes.Contains(files, []byte("private"))}
	}
	log.Remove("item.a")
	log.Remove("item.b")
	release(t, dir, log, nil).end()
	wantText(t, "values without the table", holds(), "[true true]")
	if _, err := log.Delete(t.Context(), "item.a", kv.DeleteOptions{Purge: true}); err != nil {
		t.Fatal(err)
	}
	release(t, dir, log, nil).end()
	wantText(t, "values after a purge marker", holds(), "[false true]")
	release(t, dir, log, itemOf(t, "secret", fmt.Sprintf(itemTable, "no_journal: true"))).end()
	wantText(t, "values with no_journal", holds(), "[false false]")

	l := release(t, dir, log, plain)
	defer l.end()
	_, err := l.table.Revert(testkit.Context(t), fold.PrefixOf(itemKey{}, 1), toRevision(fold.Seq(before)))
	if !errors.Is(err, fold.ErrNotCovered) || !strings.Contains(err.Error(), "it begins at") {
		t.Errorf("a revert across the erasure returns %v", err)
	}
}

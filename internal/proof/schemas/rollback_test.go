package schemas

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// release runs one version of the table with a journal, or a program without the table if s is nil.
func release(t *testing.T, dir string, log *kvtest.Log, s *rig.ItemSchema) *rig.FoldRun {
	t.Helper()
	l := rig.BeginRun(t, rig.Backends[0], dir, log, s, rig.RunOptions{Journal: rig.DayOfJournal})
	if err := l.Fold.WaitHydrated(testkit.Context(t)); err != nil {
		t.Fatal(err)
	}
	return l
}

// TestRollback lets a release with another schema write a bad row. The earlier release must open the store, and revert the row.
func TestRollback(t *testing.T) {
	v := rig.ItemVersions(t)
	field := func(f string) *rig.ItemSchema {
		return rig.ItemOf(t, f, strings.Replace(fmt.Sprintf(rig.ItemTable, ""), "string text", f+"; string text", 1))
	}
	good, bad := rig.ItemProto("a", 1, "good", 0), rig.ItemProto("a", 2, "wrong", 0)
	goodJSON := rig.ItemJSON("a", 1, "good")
	for name, c := range map[string]struct {
		earlier, later *rig.ItemSchema
		key, good, bad string
	}{
		"an index is added":   {v["plain"], v["index"], "item.a", good, bad},
		"an index is retired": {v["index"], v["retired"], "item.a", good, bad},
		"a table is removed":  {v["index"], nil, "item.a", good, bad},
		"a codec is added":    {v["plain"], v["both"], "item.a", good, rig.ItemJSON("a", 2, "wrong")},
		"halting is removed":  {v["halt"], v["plain"], "item.a", good, "\xff\xff"},
		"a field is repeated": {field("string tag = 5"), field("repeated string tag = 5"), "item.a", good, bad},
		"a key gains a name":  {v["kinds"], v["more"], "item.a.KIND_ON", rig.ItemProto("a", 1, "good", 1), rig.ItemProto("a", 1, "wrong", 1)},
		"an enum gains a value": {jsonItem(t, "enum E { OFF = 0; } E e = 5"), jsonItem(t, "enum E { OFF = 0; GOLD = 1; } E e = 5"),
			"item.a", goodJSON, `{"id":"a","e":"GOLD"}`},
		"a field is renamed": {jsonItem(t, "string host = 5"), jsonItem(t, "string machine = 5"), "item.a", goodJSON, `{"id":"a","machine":"m"}`},
	} {
		t.Run(name, func(t *testing.T) {
			log, dir := rig.NewLog(), t.TempDir()
			before := log.Set(c.key, c.good)
			release(t, dir, log, c.earlier).End()
			l := release(t, dir, log, c.later)
			for range 2 {
				log.Set(c.key, c.bad)
				l.CaughtUp()
			}
			l.End()

			l = release(t, dir, log, c.earlier)
			defer l.End()
			all := runtime.PrefixOf(rig.ItemKey{}, 1)
			rig.WantText(t, "changes", len(rig.Collect(t, l.Table.Log(testkit.Context(t), all, time.Time{}))), "2")
			_, err := l.Table.Revert(testkit.Context(t), all, rig.ToRevision(runtime.Seq(before)))
			rig.WantText(t, "rows and error", []any{rig.SortedRows(l.Rows()), err}, "[a good@4 <nil>]")
			l.SameAsFresh(rig.Backends[0])
		})
	}
}

func TestRollbackOfAStoreThatTheLaterReleaseCreated(t *testing.T) {
	v := rig.ItemVersions(t)
	log, dir := rig.NewLog(), t.TempDir()
	log.Set("item.a", rig.ItemProto("a", 1, "good", 0))
	release(t, dir, log, v["retired"]).End()
	l := release(t, dir, log, v["index"])
	l.SameAsFresh(rig.Backends[0])
	l.End()

	log, dir = rig.NewLog(), t.TempDir()
	log.Set("item.b.KIND_AUTO", rig.ItemProto("b", 1, "y", 2))
	release(t, dir, log, v["more"]).End()
	refusedAt(t, rig.Backends[0], dir, log, v["kinds"], "- name KIND_AUTO of kind: 2")
	log.Remove("item.b.KIND_AUTO")
	release(t, dir, log, v["more"]).End()
	release(t, dir, log, v["kinds"]).End()

	with := func(options, field string) *rig.ItemSchema {
		return rig.ItemOf(t, field, strings.Replace(fmt.Sprintf(rig.ItemTable, options), "string text", field+"; string text", 1))
	}
	log, dir = rig.NewLog(), t.TempDir()
	release(t, dir, log, with("", "repeated string tag = 5")).End()
	release(t, dir, log, with("", "string tag = 5")).End()

	dir = t.TempDir()
	log.Set("item.a", rig.ItemJSON("a", 1, "good"))
	release(t, dir, log, with(`value: CODEC_PROTOJSON retired_index: "by_n"`, "string machine = 5")).End()
	release(t, dir, log, with(`value: CODEC_PROTOJSON index: {name: "by_n" fields: "n"}`, "string host = 5")).End()
}

func TestRollbackKeepsNoSecrets(t *testing.T) {
	plain := rig.ItemVersions(t)["plain"]
	log, dir := rig.NewLog(), t.TempDir()
	log.Set("item.a", rig.ItemProto("a", 1, "purged", 0))
	before := log.Set("item.b", rig.ItemProto("b", 1, "private", 0))
	release(t, dir, log, plain).End()
	holds := func() []bool {
		files := rig.FilesUnder(t, dir, ".undo1")
		return []bool{bytes.Contains(files, []byte("purged")), bytes.Contains(files, []byte("private"))}
	}
	log.Remove("item.a")
	log.Remove("item.b")
	release(t, dir, log, nil).End()
	rig.WantText(t, "values without the table", holds(), "[true true]")
	if _, err := log.Delete(t.Context(), "item.a", kv.DeleteOptions{Purge: true}); err != nil {
		t.Fatal(err)
	}
	release(t, dir, log, nil).End()
	rig.WantText(t, "values after a purge marker", holds(), "[false true]")
	release(t, dir, log, rig.ItemOf(t, "secret", fmt.Sprintf(rig.ItemTable, "no_journal: true"))).End()
	rig.WantText(t, "values with no_journal", holds(), "[false false]")

	l := release(t, dir, log, plain)
	defer l.End()
	_, err := l.Table.Revert(testkit.Context(t), runtime.PrefixOf(rig.ItemKey{}, 1), rig.ToRevision(runtime.Seq(before)))
	if !errors.Is(err, runtime.ErrNotCovered) || !strings.Contains(err.Error(), "it begins at") {
		t.Errorf("a revert across the erasure returns %v", err)
	}
}

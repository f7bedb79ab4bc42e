package schemas

import (
	"errors"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

// TestEvolveEachClass opens one store with a pair of schemas for each kind of change.
func TestEvolveEachClass(t *testing.T) {
	v := rig.ItemVersions(t)
	for _, c := range []struct {
		before, after string
		class         schema.Class
		rows          string // after, sorted by id
	}{
		{"plain", "plain", schema.Safe, "a good@1, big it is too long@3, e bad@5"},
		{"plain", "retired", schema.Safe, "a good@1, big it is too long@3, e bad@5"},
		{"mirror", "plain", schema.Safe, "a good@1, big it is too long@3, e bad@5"},
		{"index", "unique", schema.Safe, "a good@1, big it is too long@3, e bad@5"},
		{"plain", "index", schema.Reindex, "a good@1, big it is too long@3, e bad@5"},
		{"index", "plain", schema.Reindex, "a good@1, big it is too long@3, e bad@5"},
		{"index", "other", schema.Reindex, "a good@1, big it is too long@3, e bad@5"},
		{"plain", "json", schema.Refold, "j json@2"},
		{"json", "plain", schema.Refold, "a good@1, big it is too long@3, e bad@5"},
		{"plain", "both", schema.Refold, "a good@1, big it is too long@3, e bad@5, j json@2"},
		{"both", "plain", schema.Refold, "a good@1, big it is too long@3, e bad@5"},
		{"plain", "fill", schema.Refold, "a good@1, big it is too long@3, e bad@5, o of another@4"},
		{"fill", "plain", schema.Refold, "a good@1, big it is too long@3, e bad@5"},
		{"plain", "small", schema.Refold, "a good@1, e bad@5"},
		{"small", "plain", schema.Refold, "a good@1, big it is too long@3, e bad@5"},
		{"plain", "valid", schema.Refold, "a good@1, big it is too long@3"},
		{"valid", "plain", schema.Refold, "a good@1, big it is too long@3, e bad@5"},
		{"plain", "drop", schema.Refold, "a good@1, big it is too long@3, e bad@5"},
		{"plain", "mirror", schema.Refold, "a good@1, big it is too long@3, e bad@5"},
		{"plain", "validindex", schema.Refold, "a good@1, big it is too long@3"},
		{"index", "validindex", schema.Refold, "a good@1, big it is too long@3"},
	} {
		rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
			log, dir := rig.NewLog(), t.TempDir()
			log.Set("item.a", rig.ItemProto("a", 1, "good", 0))
			if _, err := log.Put(testkit.Context(t), "item.j", []byte(rig.ItemJSON("j", 2, "json")), kv.PutOptions{ContentType: rig.TypeJSON}); err != nil {
				t.Fatal(err)
			}
			log.Set("item.big", rig.ItemProto("big", 1, "it is too long", 0))
			log.Set("item.o", rig.ItemProto("x", 1, "of another", 0))
			log.Set("item.e", rig.ItemProto("e", 2, "bad", 0))
			before, after := v[c.before], v[c.after]
			if got := schema.Classify(before.Table.Record(), after.Table.Record()); got.Class != c.class {
				t.Fatalf("%s to %s is %v", c.before, c.after, got)
			}
			l := rig.BeginRun(t, b, dir, log, before, rig.RunOptions{})
			l.CaughtUp()
			l.Rows() // which has the count kept
			l.End()
			var told []runtime.RebuildProgress
			l = rig.BeginRun(t, b, dir, log, after, rig.RunOptions{Events: runtime.Events{Rebuild: func(p runtime.RebuildProgress) {
				if p.Index == "" {
					told = append(told, p)
				}
			}}})
			if got := rig.SortedRows(l.Rows()); got != c.rows {
				t.Errorf("%s to %s: rows %s, want %s", c.before, c.after, got, c.rows)
			}
			if l.Record() != after.Table.Record() {
				t.Errorf("%s to %s: record\n%s", c.before, c.after, l.Record())
			}
			if refolded := len(told) > 0; refolded != (c.class == schema.Refold) || refolded && told[len(told)-1] != (runtime.RebuildProgress{Table: "Item", Done: 5, Total: 5}) {
				t.Errorf("%s to %s: reported %v", c.before, c.after, told)
			}
			l.CaughtUp()
			l.SameAsFresh(b)
			l.End()
			told = nil
			rig.BeginRun(t, b, dir, log, after, rig.RunOptions{Events: runtime.Events{Rebuild: func(p runtime.RebuildProgress) { told = append(told, p) }}}).End()
			if len(told) > 0 {
				t.Errorf("%s to %s: the next start reported %v", c.before, c.after, told)
			}
		})
	}
}

// TestEvolveEnumNames: keys that could not be read may be readable with a new name, and a name that goes is refused.
func TestEvolveEnumNames(t *testing.T) {
	v := rig.ItemVersions(t)
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, dir := rig.NewLog(), t.TempDir()
		log.Set("item.a.KIND_ON", rig.ItemProto("a", 1, "x", 1))
		log.Set("item.b.KIND_AUTO", rig.ItemProto("b", 1, "y", 2))
		l := rig.BeginRun(t, b, dir, log, v["kinds"], rig.RunOptions{})
		l.CaughtUp()
		if rows := l.Rows(); len(rows) != 1 || l.Fold.Status().RejectedKeys != 1 {
			t.Errorf("rows %v", rows)
		}
		l.End()
		l = rig.BeginRun(t, b, dir, log, v["more"], rig.RunOptions{})
		if rows := l.Rows(); len(rows) != 2 || rows["b"] != "b y@2" {
			t.Errorf("rows %v", rows)
		}
		l.CaughtUp()
		l.SameAsFresh(b)
		l.End()
		for name, line := range map[string]string{"renumbered": "+ name KIND_ON of kind: 2", "renamed": "- name KIND_ON of kind: 1"} {
			refusedAt(t, b, dir, log, v[name], line)
		}
		l = rig.BeginRun(t, b, dir, log, v["kinds"], rig.RunOptions{}) // a rollback
		l.CaughtUp()
		l.SameAsFresh(b)
		l.End()
	})
}

// refusedAt expects a breaking change to be refused, with some lines in the error, and the store to stay as it is.
func refusedAt(t *testing.T, b rig.Backend, dir string, log *kvtest.Log, s *rig.ItemSchema, lines ...string) *runtime.SchemaError {
	t.Helper()
	_, err := rig.TryRun(t, b, dir, log, s, rig.RunOptions{BeforeApply: func(int, *store.Batch, kv.Cursor) error {
		t.Errorf("%v: a refused start wrote", s)
		return nil
	}})
	var changed *runtime.SchemaError
	if !errors.As(err, &changed) || !errors.Is(err, runtime.ErrSchemaChanged) || changed.Verdict.Class != schema.Breaking || runtime.Hint(err) == "" {
		t.Fatalf("%v: %v", s, err)
	}
	for _, line := range append(lines, "  BREAKING: ") {
		if !strings.Contains(err.Error(), "\n"+line) {
			t.Errorf("%v\nlacks %q", err, line)
		}
	}
	return changed
}

func TestEvolveRefusesBreakingChanges(t *testing.T) {
	v := rig.ItemVersions(t)
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, dir := rig.NewLog(), t.TempDir()
		log.Set("item.a", rig.ItemProto("a", 1, "good", 0))
		l := rig.BeginRun(t, b, dir, log, v["retired"], rig.RunOptions{})
		l.CaughtUp()
		l.End()
		refusedAt(t, b, dir, log, v["pattern"], "- key: item.{id}", "+ key: item.{text}")
		refusedAt(t, b, dir, log, v["encoding"], "- var id: string ESC", "+ var id: string VERBATIM")
		refusedAt(t, b, dir, log, v["kinds"], "+ var kind: enum item.v1.Kind ENUM_NAME")
		// A line of a newer version.
		s := rig.OpenStore(t, b, dir)
		newer := v["retired"].Table.Record() + "shards: 4\n"
		op := store.Op{Key: store.MetaKey(store.MetaSchema + "item.v1.Item"), Value: []byte(newer)}
		if err := errors.Join(s.Apply(testkit.Context(t), &store.Batch{Ops: []store.Op{op}}, s.Cursor()), s.Close()); err != nil {
			t.Fatal(err)
		}
		if e := refusedAt(t, b, dir, log, v["retired"], "- shards: 4"); !strings.Contains(e.Hint(), "newer") || e.Stored != newer {
			t.Errorf("hint %q of %q", e.Hint(), e.Stored)
		}
	})
}

// TestEvolveKeepOld: the last accepted value is served as long as the current schema accepts it.
func TestEvolveKeepOld(t *testing.T) {
	v := rig.ItemVersions(t)
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		for _, c := range []struct{ after, row string }{
			{"both", "a old@1 stale VALUE_DECODE"}, {"fill", "a old@1 stale VALUE_DECODE"}, {"small", "a old@1 stale VALUE_DECODE"},
			{"json", ""}, {"drop", ""},
		} {
			log, dir := rig.NewLog(), t.TempDir()
			log.Set("item.a", rig.ItemProto("a", 1, "old", 0))
			l := rig.BeginRun(t, b, dir, log, v["plain"], rig.RunOptions{})
			l.CaughtUp()
			log.Set("item.a", "\xff\xff")
			l.CaughtUp()
			l.End()
			l = rig.BeginRun(t, b, dir, log, v[c.after], rig.RunOptions{})
			if got := l.Rows()["a"]; got != c.row {
				t.Errorf("%s: row %q, want %q", c.after, got, c.row)
			}
			l.CaughtUp()
			l.SameAsFresh(b)
			// As usual, the next accepted value replaces the one that is served.
			log.Set("item.a", rig.ItemProto("a", 1, "new", 0))
			if c.after == "json" {
				log.Set("item.a", rig.ItemJSON("a", 1, "new"))
			}
			l.CaughtUp()
			if got := l.Rows()["a"]; !strings.HasPrefix(got, "a new@") || l.Fold.Status().RejectedKeys != 0 {
				t.Errorf("%s: row %q, %d rejected keys", c.after, got, l.Fold.Status().RejectedKeys)
			}
			if left := rig.Dump(t, l.Store, store.SpaceAccepted, store.SpaceRejected); len(left) != 0 {
				t.Errorf("%s: left behind %q", c.after, left)
			}
			l.End()
		}
	})
}

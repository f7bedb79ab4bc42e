package schemas

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

func TestARenamedMessageKeepsItsRowsIndexesAndJournal(t *testing.T) {
	text := fmt.Sprintf(rig.ItemTable, `index: {name: "by_n" fields: "n"}`)
	item := rig.ItemOf(t, "item", text)
	thing := rig.ItemOf(t, "thing", strings.Replace(text, "message Item", "message Thing", 1))
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, dir, ctx := rig.NewLog(), t.TempDir(), testkit.Context(t)
		o := rig.RunOptions{Journal: runtime.JournalOptions{MaxAge: time.Hour, MaxBytes: 1 << 20}}
		log.Set("item.a", rig.ItemProto("a", 1, "good", 0))
		l := rig.BeginRun(t, b, dir, log, item, o)
		testkit.Must(t, l.Fold.WaitHydrated(ctx))
		log.Set("item.a", rig.ItemProto("a", 2, "better", 0))
		l.CaughtUp()
		want := fmt.Sprint(l.Rows())
		l.End()

		log.Inject(kvtest.Fault{At: kvtest.PointOpen, Times: 1 << 20, Fail: true})
		for _, release := range []*rig.ItemSchema{thing, thing, item, thing} {
			l := rig.BeginRun(t, b, dir, log, release, o)
			changes := rig.Collect(t, l.Table.Log(ctx, runtime.PrefixOf(rig.ItemKey{}, 1), time.Time{}))
			entries := rig.Dump(t, l.Store, store.SpaceIndex)
			if got := fmt.Sprint(l.Rows()); got != want || len(changes) != 1 || len(entries) != 1 {
				t.Errorf("%s has the rows %s, %d changes and %d index entries; want %s, 1 and 1",
					release.Table.Message, got, len(changes), len(entries), want)
			}
			l.End()
		}
	})
}

// TestEvolveRenamed: a message that takes the keys of another one is refused if it would misread them or their values.
// Both are named, and nothing is written. One with keys of its own is not refused.
func TestEvolveRenamed(t *testing.T) {
	v := rig.ItemVersions(t)
	text := strings.Replace(fmt.Sprintf(rig.ItemTable, ""), "message Item", "message Thing", 1)
	same := rig.ItemOf(t, "renamed", strings.Replace(text, "uint32 n", "string n", 1))
	tail := rig.ItemOf(t, "tail", strings.Replace(text, "{id}", "{id...}", 1))
	apart := rig.ItemOf(t, "apart", strings.Replace(text, "item.{id}", "thing.{id}", 1))
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, dir := rig.NewLog(), t.TempDir()
		log.Set("item.a", rig.ItemProto("a", 1, "good", 0))
		l := rig.BeginRun(t, b, dir, log, v["plain"], rig.RunOptions{})
		l.CaughtUp()
		stored := l.Record()
		l.End()
		names := []string{"- message: item.v1.Item", "+ message: item.v1.Thing"}
		err := refusedAt(t, b, dir, log, same, names...)
		if err.Table != "item.v1.Thing" || err.Stored != stored || err.Now != same.Table.Record() {
			t.Errorf("%+v", err)
		}
		refusedAt(t, b, dir, log, tail, append(names, "- key: item.{id}", "+ key: item.{id...}")...)
		rig.BeginRun(t, b, dir, log, apart, rig.RunOptions{}).End()
		rig.BeginRun(t, b, dir, log, nil, rig.RunOptions{}).End()
		refusedAt(t, b, dir, log, same, names...) // folded without either meanwhile
		l = rig.BeginRun(t, b, dir, log, v["plain"], rig.RunOptions{})
		if rows := l.Rows(); len(rows) != 1 {
			t.Errorf("rows %v", rows)
		}
		l.End()
	})
}

// TestEvolveRestoreRenamed: an artifact in which another message has the same keys is restored.
func TestEvolveRestoreRenamed(t *testing.T) {
	v := rig.ItemVersions(t)
	renamed := rig.ItemOf(t, "renamed", strings.Replace(fmt.Sprintf(rig.ItemTable, ""), "message Item", "message Thing", 1))
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log := kvtest.NewLog(kvtest.Options{Bucket: "test", Limits: kvtest.Limits{Evicts: true}})
		nodeDir, artifacts := t.TempDir(), t.TempDir()
		log.Set("item.a", rig.ItemProto("a", 1, "good", 0))
		node := rig.BeginRun(t, b, nodeDir, log, v["plain"], rig.RunOptions{})
		node.CaughtUp()
		node.End()
		exporter := rig.BeginRun(t, b, t.TempDir(), log, renamed, rig.RunOptions{})
		if _, err := log.Put(testkit.Context(t), "item.b", []byte(rig.ItemProto("b", 2, "late", 0)), kv.PutOptions{}); err != nil {
			t.Fatal(err)
		}
		exporter.CaughtUp()
		if _, err := exporter.Fold.Export(testkit.Context(t), filepath.Join(artifacts, "x")); err != nil {
			t.Fatal(err)
		}
		exporter.End()
		log.EvictTo(log.Set("anchor", ""))
		node = rig.BeginRun(t, b, nodeDir, log, v["plain"], rig.RunOptions{Repair: runtime.RepairOptions{Scratch: t.TempDir(), Source: &artifact.LocalSource{
			Dir: artifacts, Scratch: t.TempDir(), Artifact: artifact.Options{Kinds: rig.StoreKinds()},
		}}})
		defer node.End()
		node.CaughtUp()
		if rows := node.Rows(); len(rows) != 2 {
			t.Errorf("the node has the rows %v, want a and b", rows)
		}
	})
}

package schemas

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

// TestEvolveRestore restores a node from an artifact that a node with another version of the table has exported.
func TestEvolveRestore(t *testing.T) {
	v := rig.ItemVersions(t)
	for _, c := range []struct{ exporter, node, rows string }{
		{"plain", "plain", "a good@1, b bad@3"},
		{"plain", "both", "a good@1, b bad@3, j json@2"},
		{"both", "valid", "a good@1"},
		{"index", "other", "a good@1, b bad@3"},
		{"valid", "validindex", "a good@1"},
		{"pattern", "plain", ""},
		{"encoding", "plain", ""},
	} {
		rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
			log := kvtest.NewLog(kvtest.Options{Bucket: "test", Limits: kvtest.Limits{Evicts: true}})
			exporterDir, nodeDir, artifacts := t.TempDir(), t.TempDir(), t.TempDir()
			exporter := rig.BeginRun(t, b, exporterDir, log, v[c.exporter], rig.RunOptions{})
			log.Set("item.a", rig.ItemProto("a", 1, "good", 0))
			node := rig.BeginRun(t, b, nodeDir, log, v[c.node], rig.RunOptions{})
			node.CaughtUp()
			node.End()
			if _, err := log.Put(testkit.Context(t), "item.j", []byte(rig.ItemJSON("j", 2, "json")), kv.PutOptions{ContentType: rig.TypeJSON}); err != nil {
				t.Fatal(err)
			}
			log.Set("item.b", rig.ItemProto("b", 1, "bad", 0))
			log.Set("item.c", "\xff")
			exporter.CaughtUp()
			if _, err := exporter.Fold.Export(testkit.Context(t), filepath.Join(artifacts, "x")); err != nil {
				t.Fatal(err)
			}
			exporter.End()
			head := log.Set("anchor", "")
			log.EvictTo(head)
			node = rig.BeginRun(t, b, nodeDir, log, v[c.node], rig.RunOptions{Repair: runtime.RepairOptions{Scratch: t.TempDir(), Source: &artifact.LocalSource{
				Dir: artifacts, Scratch: t.TempDir(), Artifact: artifact.Options{Kinds: rig.StoreKinds()},
			}}})
			defer node.End()
			if c.rows == "" {
				testkit.Receive(t, "the fold stops", node.Fold.Done())
				err := node.Fold.Err()
				if !errors.Is(err, runtime.ErrRepairRefused) || !strings.Contains(err.Error(), "other schemas") || !strings.Contains(err.Error(), "BREAKING") {
					t.Errorf("%s to %s: %v", c.exporter, c.node, err)
				}
				if rows := node.Rows(); len(rows) != 1 {
					t.Errorf("rows %v", rows)
				}
				return
			}
			node.CaughtUp()
			if got := rig.SortedRows(node.Rows()); got != c.rows {
				t.Errorf("%s to %s: rows %s, want %s", c.exporter, c.node, got, c.rows)
			}
			if r := node.Fold.Status().Repair; r == nil || r.Artifact != "x" {
				t.Errorf("%s to %s: repair %+v", c.exporter, c.node, r)
			}
			if report, err := node.Fold.VerifyIndexes(testkit.Context(t)); err != nil || report.Err() != nil {
				t.Errorf("indexes: %v, %v", err, report.Err())
			}
		})
	}
}

// TestEvolveImport starts a fold of one version on an imported artifact of another.
func TestEvolveImport(t *testing.T) {
	v := rig.ItemVersions(t)
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, dir := rig.NewLog(), t.TempDir()
		log.Set("item.a", rig.ItemProto("a", 1, "good", 0))
		log.Set("item.b", rig.ItemProto("b", 1, "bad", 0))
		l := rig.BeginRun(t, b, t.TempDir(), log, v["plain"], rig.RunOptions{})
		l.CaughtUp()
		if _, err := l.Fold.Export(testkit.Context(t), filepath.Join(dir, "artifact")); err != nil {
			t.Fatal(err)
		}
		l.End()
		for name, want := range map[string]string{"valid": "a good@1", "index": "a good@1, b bad@2", "pattern": ""} {
			into := filepath.Join(dir, name)
			if _, err := artifact.Import(testkit.Context(t), filepath.Join(dir, "artifact"), into, artifact.Options{Kinds: rig.StoreKinds()}); err != nil {
				t.Fatal(err)
			}
			imported := rig.Backend{Name: b.Name, Open: func(dir string) (store.Store, error) { return rig.OpenExport(b, dir) }}
			if want == "" {
				refusedAt(t, imported, into, log, v[name], "- key: item.{id}", "+ key: item.{text}")
				continue
			}
			l := rig.BeginRun(t, imported, into, log, v[name], rig.RunOptions{})
			if got := rig.SortedRows(l.Rows()); got != want {
				t.Errorf("%s: rows %s, want %s", name, got, want)
			}
			l.CaughtUp()
			l.SameAsFresh(b)
			l.End()
		}
	})
}

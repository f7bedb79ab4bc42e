package schemas

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/store"
)

// jsonItem returns a JSON table with one more field.
func jsonItem(t *testing.T, field string) *rig.ItemSchema {
	return rig.ItemOf(t, field, strings.Replace(fmt.Sprintf(rig.ItemTable, "value: CODEC_PROTOJSON"), "string text", field+"; string text", 1))
}

// A renamed field is refused if stored JSON has it, under either of its names, and the hint brings the value back.
func TestEvolveRenamedJSONField(t *testing.T) {
	b, renamed := rig.Backends[0], jsonItem(t, "string machine = 4")
	for _, name := range []string{"nodeId", "node_id", "text"} {
		log, dir := rig.NewLog(), t.TempDir()
		log.Set("item.a", `{"id":"a","`+name+`":"n1"}`)
		l := rig.BeginRun(t, b, dir, log, jsonItem(t, "string node_id = 4"), rig.RunOptions{})
		l.CaughtUp()
		l.End()
		if name == "text" { // no value has the field
			rig.BeginRun(t, b, dir, log, renamed, rig.RunOptions{}).End()
			continue
		}
		hint := refusedAt(t, b, dir, log, renamed, "- field item.v1.Item 4: node_id", "+ field item.v1.Item 4: machine").Hint()
		l = rig.BeginRun(t, b, dir, log, jsonItem(t, "string machine = 4 "+regexp.MustCompile(`\[.*\]`).FindString(hint)), rig.RunOptions{})
		if row, ok, err := l.Table.Get(testkit.Context(t), rig.ItemKey{ID: "a"}); !ok || row.Get("machine").String() != "n1" {
			t.Errorf("after %q: %v, %v", hint, row, err)
		}
		l.End()
	}
}

// An empty store has no record to compare with, so the log is where a renamed field shows.
func TestUnknownJSONNameIsLoggedOnce(t *testing.T) {
	var out bytes.Buffer
	log := rig.NewLog()
	log.Set("item.a", `{"id":"a","nodeId":"n1"}`)
	log.Set("item.b", `{"id":"b","nodeId":"n2"}`)
	b := runtime.NewBuilder(log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), runtime.Options{Logger: slog.New(slog.NewTextHandler(&out, nil))})
	if _, err := jsonItem(t, "string machine = 4").Register(b); err != nil {
		t.Fatal(err)
	}
	f, err := b.Start(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(f.WaitHydrated(testkit.Context(t)), f.Close()); err != nil || f.Status().RejectedKeys != 0 || strings.Count(out.String(), "nodeId") != 1 {
		t.Errorf("%v, log:\n%s", err, &out)
	}
}

// The first release wrote testdata/released, with the schema and the puts of this test.
func TestEvolveOpensFirstRelease(t *testing.T) {
	text := fmt.Sprintf(rig.ItemTable, `also_read: CODEC_PROTOJSON bind: BIND_FILL index: {name: "by_n" fields: "n"}`)
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log := rig.NewLog()
		log.Set("item.a", rig.ItemJSON("a", 1, "json"))
		log.Set("item.my_app", rig.ItemProto("", 2, "binary", 0))
		from, copied, imported := filepath.Join("testdata/released", b.Name), t.TempDir(), filepath.Join(t.TempDir(), "store")
		_, err := artifact.Import(testkit.Context(t), filepath.Join(from, "artifact"), imported, artifact.Options{Kinds: rig.StoreKinds()})
		if err := errors.Join(err, os.CopyFS(copied, os.DirFS(filepath.Join(from, "store")))); err != nil {
			t.Fatal(err)
		}
		for dir, b := range map[string]rig.Backend{copied: b, imported: {Name: b.Name, Open: func(dir string) (store.Store, error) { return rig.OpenExport(b, dir) }}} {
			old := rig.FoldRun{T: t, Store: rig.OpenStore(t, b, dir)}
			record := old.Record()
			if err := old.Store.Close(); err != nil {
				t.Fatal(err)
			}
			l := rig.BeginRun(t, b, dir, log, rig.ItemOf(t, "released", text), rig.RunOptions{Events: runtime.Events{
				Rebuild: func(p runtime.RebuildProgress) { t.Errorf("rebuilds %+v", p) },
			}})
			if rows := rig.SortedRows(l.Rows()); rows != "a json@1, my`pp binary@2" || l.Record() != record {
				t.Errorf("rows %s, record\n%s", rows, l.Record())
			}
			l.End()
			refusedAt(t, b, dir, log, rig.ItemOf(t, "renamed", strings.Replace(text, "string text", "string words", 1)))
		}
	})
}

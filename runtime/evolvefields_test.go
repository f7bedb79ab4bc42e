package fold_test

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
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/store"
)

// jsonItem returns a JSON table with one more field.
func jsonItem(t *testing.T, field string) *itemSchema {
	return itemOf(t, field, strings.Replace(fmt.Sprintf(itemTable, "value: CODEC_PROTOJSON"), "string text", field+"; string text", 1))
}

// A renamed field is refused if stored JSON has it, under either of its names, and the hint brings the value back.
func TestEvolveRenamedJSONField(t *testing.T) {
	b, renamed := backends[0], jsonItem(t, "string machine = 4")
	for _, name := range []string{"nodeId", "node_id", "text"} {
		log, dir := newLog(), t.TempDir()
		log.Set("item.a", `{"id":"a","`+name+`":"n1"}`)
		l := begin(t, b, dir, log, jsonItem(t, "string node_id = 4"), runOptions{})
		l.caughtUp()
		l.end()
		if name == "text" { // no value has the field
			begin(t, b, dir, log, renamed, runOptions{}).end()
			continue
		}
		hint := refusedAt(t, b, dir, log, renamed, "- field item.v1.Item 4: node_id", "+ field item.v1.Item 4: machine").Hint()
		l = begin(t, b, dir, log, jsonItem(t, "string machine = 4 "+regexp.MustCompile(`\[.*\]`).FindString(hint)), runOptions{})
		if row, ok, err := l.table.Get(testkit.Context(t), itemKey{id: "a"}); !ok || row.get("machine").String() != "n1" {
			t.Errorf("after %q: %v, %v", hint, row, err)
		}
		l.end()
	}
}

// An empty store has no record to compare with, so the log is where a renamed field shows.
func TestUnknownJSONNameIsLoggedOnce(t *testing.T) {
	var out bytes.Buffer
	log := newLog()
	log.Set("item.a", `{"id":"a","nodeId":"n1"}`)
	log.Set("item.b", `{"id":"b","nodeId":"n2"}`)
	b := fold.NewBuilder(log, openStore(t, backends[0], t.TempDir()), fold.Options{Logger: slog.New(slog.NewTextHandler(&out, nil))})
	if _, err := jsonItem(t, "string machine = 4").register(b); err != nil {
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
	text := fmt.Sprintf(itemTable, `also_read: CODEC_PROTOJSON bind: BIND_FILL index: {name: "by_n" fields: "n"}`)
	eachBackend(t, func(t *testing.T, b backend) {
		log := newLog()
		log.Set("item.a", itemJSON("a", 1, "json"))
		log.Set("item.my_app", itemProto("", 2, "binary", 0))
		from, copied, imported := filepath.Join("testdata/released", b.name), t.TempDir(), filepath.Join(t.TempDir(), "store")
		_, err := artifact.Import(testkit.Context(t), filepath.Join(from, "artifact"), imported, artifact.Options{Kinds: storeKinds()})
		if err := errors.Join(err, os.CopyFS(copied, os.DirFS(filepath.Join(from, "store")))); err != nil {
			t.Fatal(err)
		}
		for dir, b := range map[string]backend{copied: b, imported: {b.name, func(dir string) (store.Store, error) { return openExport(b, dir) }}} {
			old := foldRun{t: t, store: openStore(t, b, dir)}
			record := old.record()
			if err := old.store.Close(); err != nil {
				t.Fatal(err)
			}
			l := begin(t, b, dir, log, itemOf(t, "released", text), runOptions{events: fold.Events{
				Rebuild: func(p fold.RebuildProgress) { t.Errorf("rebuilds %+v", p) },
			}})
			if rows := sortedRows(l.rows()); rows != "a json@1, my`pp binary@2" || l.record() != record {
				t.Errorf("rows %s, record\n%s", rows, l.record())
			}
			l.end()
			refusedAt(t, b, dir, log, itemOf(t, "renamed", strings.Replace(text, "string text", "string words", 1)))
		}
	})
}

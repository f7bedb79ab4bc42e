package schemas

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

// keyedTable is a table with an index. It takes its name, its keys, and the options of the field text.
const keyedTable = `message %s {
  option (fold.v1.table) = {%s index: {name: "by_n" fields: "n"}};
  string id = 1; uint32 n = 2; string text = 3 %s; Kind kind = 4;
}
enum Kind { KIND_OFF = 0; KIND_ON = 1; }
`

// oldKeys and newKeys return a table before and after a change of its pattern. Only the old one has a secret.
func oldKeys(t *testing.T, name string) *rig.ItemSchema {
	return rig.ItemOf(t, name+" old", fmt.Sprintf(keyedTable, name, `key: "item.{id}"`, "[debug_redact = true]"))
}

func newKeys(t *testing.T, name string) *rig.ItemSchema {
	const keys = `key: "item.{id}.{kind}" part: {name: "kind" enc: ENCODING_ENUM_NAME}`
	return rig.ItemOf(t, name+" new", fmt.Sprintf(keyedTable, name, keys, ""))
}

// rekeying is a bucket with one row under the old pattern, and two under the new one.
type rekeying struct {
	*testing.T
	backend  rig.Backend
	log      *kvtest.Log
	releases map[string][]*rig.ItemSchema
}

const oldSecret = "the-secret-of-the-old-row"

func newRekeying(t *testing.T, b rig.Backend) *rekeying {
	r := &rekeying{T: t, backend: b}
	r.log = kvtest.NewLog(kvtest.Options{Bucket: "test", Limits: kvtest.Limits{Evicts: true}})
	r.log.Set("item.a", rig.ItemProto("a", 1, oldSecret, 0))
	r.log.Set("item.b.KIND_ON", rig.ItemProto("b", 2, "new", 1))
	r.log.Set("item.c.KIND_ON", rig.ItemProto("c", 3, "new", 1))

	r.releases = map[string][]*rig.ItemSchema{
		"first":   {oldKeys(t, "Item")},
		"both":    {oldKeys(t, "Item"), newKeys(t, "ItemV2")},
		"second":  {newKeys(t, "ItemV2")},
		"last":    {newKeys(t, "Item")},
		"reused":  {oldKeys(t, "OldItem"), newKeys(t, "Item")},
		"swapped": {oldKeys(t, "ItemV2"), newKeys(t, "Item")},
	}
	return r
}

// try starts a release. It returns a run for each of its tables, which share a fold.
func (r *rekeying) try(dir, release string, o rig.RunOptions) ([]*rig.FoldRun, error) {
	var runs []*rig.FoldRun
	o.Prepare = func(b *runtime.Builder) {
		for _, s := range r.releases[release] {
			runs = append(runs, &rig.FoldRun{T: r.T, Schema: s, Table: testkit.Value(s.Register(b))})
		}
	}

	l, err := rig.TryRun(r.T, r.backend, dir, r.log, nil, o)
	if err != nil {
		return nil, err
	}
	l.CaughtUp()
	for _, run := range runs {
		run.Fold, run.Store = l.Fold, l.Store
	}
	return runs, nil
}

// start starts a release, and checks its rows, counts and indexes.
func (r *rekeying) start(dir, release string, o rig.RunOptions) *rig.FoldRun {
	r.Helper()
	runs, err := r.try(dir, release, o)
	if err != nil {
		r.Fatalf("release %s: %v", release, err)
	}

	rows := 0
	for _, run := range runs {
		want := len(run.Schema.Table.Vars)
		if got := run.Rows(); len(got) != want {
			r.Errorf("release %s: %v has the rows %v, want %d", release, run.Schema, got, want)
		}
		rows += want
	}

	l := runs[0]
	if entries := rig.Dump(r.T, l.Store, store.SpaceIndex); len(entries) != rows {
		r.Errorf("release %s has the index entries %q, want %d", release, entries, rows)
	}
	if report, err := l.Fold.VerifyIndexes(testkit.Context(r.T)); err != nil || report.Err() != nil {
		r.Errorf("release %s: verify the indexes: %v, %v", release, err, report.Err())
	}
	return l
}

func TestANodeFollowsAChangeOfTheKeyPattern(t *testing.T) {
	for _, path := range []string{
		"first both second last last",
		"first both last",
		"first second last",
		"both last second last both last first last", // rollbacks
		"last both first",
		"first reused first reused last",
	} {
		t.Run(path, func(t *testing.T) {
			rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
				r, dir := newRekeying(t, b), t.TempDir()
				var want rowcodec.SecretKeys
				for release := range strings.FieldsSeq(path) {
					if release != "second" && release != "last" {
						want = rowcodec.SecretKeys{"item.*"}
					}

					l := r.start(dir, release, rig.RunOptions{})
					if got := testkit.Value(rowcodec.LoadSecretKeys(t.Context(), l.Store)); !slices.Equal(got, want) {
						t.Errorf("release %s has secrets under %q, want %q", release, got, want)
					}
					l.End()
				}
			})
		})
	}
}

func TestAChangeOfTheKeyPatternNeedsTheSecondTable(t *testing.T) {
	r, dir := newRekeying(t, rig.Backends[0]), t.TempDir()
	r.start(dir, "first", rig.RunOptions{}).End()

	err := refusedAt(t, r.backend, dir, r.log, newKeys(t, "Item"), "- key: item.{id}", "+ key: item.{id}.{kind}")
	if want := "a release that has the second message"; !strings.Contains(err.Hint(), want) {
		t.Errorf("the hint is %q, want it to contain %q", err.Hint(), want)
	}

	r.start(dir, "both", rig.RunOptions{}).End()
	if _, err := r.try(dir, "swapped", rig.RunOptions{}); !errors.Is(err, runtime.ErrSchemaChanged) {
		t.Fatalf("two tables exchange their patterns: got %v, want ErrSchemaChanged", err)
	}
	r.start(dir, "last", rig.RunOptions{}).End()
}

func TestSecretsAreErasedAfterTheirTableHasLostItsName(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	r, dir := newRekeying(t, rig.Backends[0]), t.TempDir()
	for _, release := range []string{"first", "both", "second"} {
		r.start(dir, release, rig.RunOptions{}).End()
	}

	l := r.start(dir, "last", rig.RunOptions{})
	defer l.End()
	erased := func() bool {
		file, err := os.ReadFile(filepath.Join(dir, "fold.log"))
		return err == nil && !bytes.Contains(file, []byte(oldSecret))
	}
	if erased() {
		t.Fatal("the store lacks the secret before its purge")
	}

	testkit.Value(r.log.Delete(testkit.Context(t), "item.a", kv.DeleteOptions{Purge: true}))
	testkit.Eventually(t, "the erasure of the secret", erased)
}

func TestAnArtifactOfAnotherStepOfAChangeOfTheKeyPatternIsRestored(t *testing.T) {
	for _, c := range []struct{ exporter, node string }{
		{"both", "last"},
		{"first both second", "last"},
		{"both last", "second"},
		{"both last", "both"},
	} {
		t.Run(c.exporter+" to "+c.node, func(t *testing.T) {
			rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
				r, nodeDir, dir, artifacts := newRekeying(t, b), t.TempDir(), t.TempDir(), t.TempDir()
				r.start(nodeDir, c.node, rig.RunOptions{}).End()
				r.log.Set("item.b.KIND_ON", rig.ItemProto("b", 4, "late", 1))

				releases := strings.Fields(c.exporter)
				for i, release := range releases {
					l := r.start(dir, release, rig.RunOptions{})
					if i == len(releases)-1 {
						testkit.Value(l.Fold.Export(testkit.Context(t), filepath.Join(artifacts, "x")))
					}
					l.End()
				}
				r.log.EvictTo(r.log.Set("anchor", ""))

				source := &artifact.LocalSource{Dir: artifacts, Scratch: t.TempDir()}
				source.Artifact.Kinds = rig.StoreKinds()
				repair := runtime.RepairOptions{Scratch: t.TempDir(), Source: source}
				l := r.start(nodeDir, c.node, rig.RunOptions{Repair: repair})
				defer l.End()
				if stored := fmt.Sprint(rig.Dump(t, l.Store, store.SpaceData)); !strings.Contains(stored, "late") {
					t.Errorf("the node has %q, want the artifact's value of b", stored)
				}
			})
		})
	}
}

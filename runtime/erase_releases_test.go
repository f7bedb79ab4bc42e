package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/ondisk"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

const purgedText = "zq7rk2vxw9lmt4pb8nyc"

var (
	withSecret   = itemRelease{edit: [2]string{"text = 3", "text = 3 [debug_redact = true]"}}
	withoutItems = itemRelease{edit: [2]string{
		"Item {\n  option (fold.v1.table) = {key: \"item", "Thing {\n  option (fold.v1.table) = {key: \"thing",
	}}
)

// newSecret returns a bucket with purgedText in a row.
func newSecret(t *testing.T) *adoption {
	t.Parallel()
	a := newAdoption(t, "CODEC_PROTO", true)
	a.log.Set("item.a", rig.ItemProto("a", 1, purgedText, 0))
	return a
}

func (a *adoption) purge() {
	testkit.Value(a.log.Delete(testkit.Context(a.T), "item.a", kv.DeleteOptions{Purge: true}))
}

// rotate purges the row and writes it again, so that a stopped node misses the purge.
func (a *adoption) rotate(value string) {
	a.purge()
	a.log.Set("item.a", value)
}

// visit runs a release on a store until it has caught up.
func (a *adoption) visit(r itemRelease, dir string) {
	db := a.open(r, false, dir)
	testkit.Must(a.T, errors.Join(db.Sync(testkit.Context(a.T)), db.Close()))
}

func (a *adoption) wantHeld(dir string) {
	a.Helper()
	if len(ondisk.Holding(a.T, dir, purgedText)) == 0 {
		a.Fatal("no file has the secret before its erasure")
	}
}

func (a *adoption) wantErased(dir string) {
	a.Helper()
	testkit.Retry(a.T, func() error {
		if files := ondisk.Holding(a.T, dir, purgedText); len(files) > 0 {
			return fmt.Errorf("the purged secret is in %v, want it nowhere", files)
		}
		return nil
	})
}

func TestAPurgeErasesTheEntriesOfARemovedIndex(t *testing.T) {
	for name, option := range map[string]string{"a secret": " [debug_redact = true]", "another value": ""} {
		t.Run(name, func(t *testing.T) {
			a, dir := newSecret(t), t.TempDir()
			start := func(index string) *rig.FoldRun {
				text := strings.Replace(fmt.Sprintf(rig.ItemTable, index), "text = 3", "text = 3"+option, 1)
				l := rig.BeginRun(t, rig.Backends[1], dir, a.log, rig.ItemOf(t, name, text), rig.RunOptions{})
				l.CaughtUp()
				return l
			}
			start(`index: {name: "by_text" fields: "text"}`).End()
			l := start(`retired_index: "by_text"`)
			defer l.End()
			manifests := testkit.Value(filepath.Glob(filepath.Join(l.Store.Info().Path, "MANIFEST-*")))
			newest := slices.Max(manifests) // it has the first and the last key of each sstable
			a.wantHeld(dir)
			a.purge()
			a.wantErased(dir)
			testkit.Retry(t, func() error {
				if _, err := os.Stat(newest); err == nil {
					return fmt.Errorf("%s exists, want it replaced", newest)
				}
				return nil
			})
		})
	}
}

func TestAStoreErasesTheSecretsOfATableThatItsProgramLacks(t *testing.T) {
	a, dir := newSecret(t), t.TempDir()
	a.visit(withSecret, dir)
	db := a.open(withoutItems, false, dir)
	a.log.Set("item.a", rig.ItemProto("a", 1, "second", 0)) // the journal gets the secret
	testkit.Must(t, errors.Join(db.Sync(testkit.Context(t)), db.Close()))
	a.wantHeld(dir)
	a.rotate(rig.ItemProto("a", 1, "third", 0))
	db = a.open(withoutItems, false, dir)
	a.export(db)
	if files := ondisk.Holding(t, a.artifacts, purgedText); len(files) > 0 {
		t.Errorf("the artifact has the purged secret in %v, want it nowhere", files)
	}
	a.open(withoutItems, false, dir)
	a.wantErased(dir)
}

// keptByAnEarlierRelease returns a store with a purged value and the mark of its table's secrets, and exports it.
func (a *adoption) keptByAnEarlierRelease() (dir string) {
	dir = a.TempDir()
	a.visit(withSecret, dir)
	a.rotate(rig.ItemProto("a", 1, "second", 0))
	ctx := testkit.Context(a.T)
	entry := testkit.Value(a.log.Entry(ctx, "item.a"))
	s := testkit.Value(pebblestore.Open(dir, pebblestore.Options{BallastBytes: -1}))
	b := &store.Batch{Updates: []kv.Update{entry.Update}, Ops: []store.Op{layout.ErasingOp(nil)}}
	testkit.Must(a.T, s.Apply(ctx, b, kv.CursorAt(entry.Version.Seq())))
	_, err := artifact.Export(ctx, s, filepath.Join(a.artifacts, "x"), artifact.ExportOptions{})
	testkit.Must(a.T, errors.Join(err, s.Close()))
	a.wantHeld(a.artifacts)
	return dir
}

func TestAStartErasesWhatAnotherProgramHasKept(t *testing.T) {
	t.Run("an earlier release", func(t *testing.T) {
		a := newSecret(t)
		dir := a.keptByAnEarlierRelease()
		a.open(withSecret, false, dir)
		a.wantErased(dir)
	})
	t.Run("one without the table", func(t *testing.T) {
		a, dir := newSecret(t), t.TempDir()
		a.visit(withoutItems, dir)
		a.rotate(rig.ItemProto("a", 1, "second", 0))
		a.visit(withoutItems, dir)
		a.open(withSecret, false, dir)
		a.wantErased(dir)
	})
}

func TestAPurgedSecretInAnArtifactReachesNoNewNode(t *testing.T) {
	a := newSecret(t)
	a.keptByAnEarlierRelease()
	a.evictAll()

	dir := t.TempDir()
	a.open(withSecret, false, dir)
	if files := ondisk.Holding(t, dir, purgedText); len(files) > 0 {
		t.Errorf("a new node has the purged secret in %v, want it nowhere", files)
	}
	dir = t.TempDir()
	if db := a.open(withoutItems, false, dir); !hasAdopted(db) {
		t.Errorf("a node without the table has not adopted the files: %+v", db.Status().Repair)
	}
	a.wantErased(dir)
}

func TestAPurgedLastGoodValueIsErasedOnceItIsReplaced(t *testing.T) {
	strict := withSecret
	strict.options = "max_value_bytes: 40"
	for _, by := range []string{"a write", "a write and a rejected one", "a release"} {
		t.Run(by, func(t *testing.T) {
			t.Parallel()
			a, dir := newAdoption(t, "CODEC_PROTO", false), t.TempDir()
			a.log = kvtest.NewLog(kvtest.Options{Bucket: "test", History: 2}) // so that two writes leave no gap
			tooLong := rig.ItemProto("a", 1, strings.Repeat("long", 20), 0)
			start := func(r itemRelease) *rig.FoldRun {
				return r.start(t, a.codec, rig.Backends[1], dir, a.log, rig.RunOptions{})
			}
			a.fill(1)
			a.log.Set("item.a", rig.ItemProto("a", 1, purgedText, 0))
			start(strict).End()
			a.rotate(tooLong)
			a.log.Set("item.a", tooLong) // displaces the marker
			l := start(strict)
			defer func() { l.End() }()
			a.log.Set("anchor", "") // so that the next write follows no gap
			l.CaughtUp()
			queue := capability.Of(l.Store).Erasures
			testkit.Eventually(t, "the pass has ended", func() bool { return !queue.Pending() })
			a.wantHeld(dir)
			good := rig.ItemProto("a", 1, "good", 0)
			switch by {
			case "a write":
				a.log.Set("item.a", good)
			case "a write and a rejected one": // in one commit
				a.log.Inject(kvtest.Fault{At: kvtest.PointNext, Do: func(log *kvtest.Log) {
					log.Set("item.a", good)
					log.Set("item.a", tooLong)
				}})
				a.log.Set("anchor", "") // ends the call of Next that is waiting
			default:
				l.End()
				l = start(withSecret)
			}
			a.wantErased(dir)
		})
	}
}

func TestWatchAppliedDoesNotVouchForErasures(t *testing.T) {
	a, dir := newSecret(t), t.TempDir()
	a.visit(withSecret, dir)
	s := testkit.Value(pebblestore.Open(dir, pebblestore.Options{BallastBytes: -1}))
	defer func() { testkit.Must(t, s.Close()) }()
	if filters := testkit.Value(layout.Erasing(s)); len(filters) != 1 {
		t.Fatalf("the node's store vouches for %q, want one table", filters)
	}

	a.log.Set("item.b", rig.ItemProto("b", 1, "new", 0))
	ctx, stop := context.WithCancel(testkit.Context(t))
	defer stop()
	testkit.Value(runtime.WatchApplied(ctx, runtime.WatchConfig{Watcher: a.log, Store: s},
		func(*kv.Update) (int, bool) { return 0, true }, func(context.Context, []int) error { stop(); return nil }))
	if filters := testkit.Value(layout.Erasing(s)); len(filters) > 0 {
		t.Errorf("after WatchApplied the store vouches for %q, want nothing", filters)
	}
}

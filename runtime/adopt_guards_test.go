package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"testing"

	node "github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/repair"
)

// adoptable reports whether a new fold of a release would take the files of the exporter's store.
func (a *adoption) adoptable(exporter *rig.FoldRun, r itemRelease, more ...runtime.TableOption) bool {
	a.Helper()
	s := rig.OpenStore(a.T, rig.Backends[1], a.TempDir())
	capability.Of(s).Adopt = func(context.Context, string, layout.Adoption) error { return nil }
	b := runtime.NewBuilder(a.log, s, runtime.Options{})
	testkit.Value(r.schema(a.T, a.codec).Register(b, append(more, runtime.WithValidator(ruleInOption{}))...))
	snap := testkit.Value(exporter.Store.Snapshot())
	fit, err := b.Fits(snap)
	testkit.Must(a.T, errors.Join(err, fit.Refused, snap.Close(), s.Close()))
	return fit.Adoptable
}

// A table that halts can have rejections, since a new rule does not halt it at a row that it has accepted.
func TestATableThatHaltsAdoptsNoFilesWithARejection(t *testing.T) {
	t.Parallel()
	lenient := itemRelease{options: "on_reject: ON_REJECT_HALT validate: true "}
	strict := lenient
	strict.edit = [2]string{"text = 3", "text = 3 [deprecated = true]"}
	for text, rejections := range map[string]int{"good": 0, "bad": 1} {
		t.Run(text, func(t *testing.T) {
			a, dir := newAdoption(t, "CODEC_PROTO", true), t.TempDir()
			a.log.Set("item.a", rig.ItemProto("a", 1, text, 0))
			lenient.start(t, a.codec, rig.Backends[1], dir, a.log, rig.RunOptions{}).End()
			exporter := strict.start(t, a.codec, rig.Backends[1], dir, a.log, rig.RunOptions{})
			defer exporter.End()
			if got := int(exporter.Fold.Status().RejectedKeys); got != rejections {
				t.Fatalf("the exporter has %d rejections, want %d", got, rejections)
			}
			if got, want := a.adoptable(exporter, strict), rejections == 0; got != want {
				t.Errorf("files with %d rejections are adoptable: %v, want %v", rejections, got, want)
			}
		})
	}
}

func TestATableWithAHookAdoptsNoFiles(t *testing.T) {
	t.Parallel()
	a := newAdoption(t, "CODEC_PROTO", true)
	a.fill(3)
	exporter := itemRelease{}.start(t, a.codec, rig.Backends[1], t.TempDir(), a.log, rig.RunOptions{})
	defer exporter.End()
	load := runtime.WithHooks(runtime.Hooks[rig.ItemKey, *rig.Item]{
		Load: func(context.Context, runtime.Rows[rig.ItemKey, *rig.Item]) error { return nil },
	})
	cases := map[string][]runtime.TableOption{"no": nil, "an Apply": {refusingHook("bad")}, "a Load": {load}}
	for name, hooks := range cases {
		if got, want := a.adoptable(exporter, itemRelease{}, hooks...), hooks == nil; got != want {
			t.Errorf("with %s hook, the files are adoptable: %v, want %v", name, got, want)
		}
	}
}

// Once Open has returned, the program reads the store, so an artifact's files can't replace it.
func TestAnEmptyStartRestoresTheEvictedRows(t *testing.T) {
	t.Parallel()
	a, dir, replayDir := newAdoption(t, "CODEC_PROTO", true), t.TempDir(), t.TempDir()
	a.fill(10)
	a.export(a.open(itemRelease{}, false, t.TempDir()))
	a.evictAll()
	want := a.answers(a.open(itemRelease{}, false, replayDir, a.replays), replayDir)

	a.log.Inject(kvtest.Fault{At: kvtest.PointInfo, Times: math.MaxInt32 / 2, Fail: true},
		kvtest.Fault{At: kvtest.PointOpen, Times: math.MaxInt32 / 2, Fail: true})
	db := a.open(itemRelease{}, false, dir, node.AllowEmptyStart()) // in real time, Open takes 3 s
	if db.Status().EmptySince.IsZero() {
		t.Fatal("Open returns a loaded node, want an empty one")
	}
	a.log.ClearFaults()
	testkit.Must(t, db.WaitHydrated(testkit.Context(t)))
	testkit.Must(t, db.Sync(testkit.Context(t)))
	testkit.Retry(t, func() error {
		if report := fmt.Sprintf("%+v", db.Status().Repair); !strings.Contains(report, "store is in use") {
			return fmt.Errorf("the repair is %s, want one whose offer of the files came too late", report)
		}
		return nil
	})
	got := a.answers(db, dir)
	if diff := rig.DiffMaps(got, want); diff != "" || got["count"] != "10 <nil>" {
		t.Errorf("the node counts %s rows, want the 10 of a node that has started with NATS:\n%s", got["count"], diff)
	}
}

// afterFetch calls a function when a source has fetched an artifact.
type afterFetch struct {
	repair.Source
	do func()
}

func (s afterFetch) Fetch(ctx context.Context, m repair.Manifest) (repair.Artifact, error) {
	defer s.do()
	return s.Source.Fetch(ctx, m)
}

func TestFilesAreNotAdoptedIfALaterWriteIsEvictedMeanwhile(t *testing.T) {
	t.Parallel()
	a, dir := newAdoption(t, "CODEC_PROTO", true), t.TempDir()
	a.fill(3)
	a.export(a.open(itemRelease{}, false, t.TempDir()))
	a.evictAll()
	evict := kvtest.Fault{At: kvtest.PointOpen, Do: func(*kvtest.Log) {
		a.log.Set("item.k000001", rig.ItemProto("k000001", 1, "missed", 0))
		a.evictAll()
	}}
	source := afterFetch{a.source(), sync.OnceFunc(func() { a.log.Inject(evict) })}
	db := a.open(itemRelease{}, false, dir, func(c *node.Config) { c.Repair.Source = source })
	if hasAdopted(db) {
		t.Errorf("the node has adopted the files, want them refused: %+v", db.Status().Repair)
	}
	got := a.answers(db, dir)
	if row, doubts := got["k000001"], got["doubts"]; row != "" || !strings.HasPrefix(doubts, "may lack rows: true") {
		t.Errorf("the node has the replaced row as %q and says %q, want no row and a doubt", row, doubts)
	}
}

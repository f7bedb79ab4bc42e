package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	node "github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

type (
	itemTable = *runtime.Table[rig.ItemKey, *rig.Item]
	itemDB    = node.DB[itemTable]
	itemEvent = runtime.Event[rig.ItemKey, *rig.Item]
)

// adoption is a bucket and the artifacts of its nodes.
type adoption struct {
	*testing.T
	codec     string
	log       *kvtest.Log
	artifacts string
}

func newAdoption(t *testing.T, codec string, evicts bool) *adoption {
	log := kvtest.NewLog(kvtest.Options{Bucket: "test", Limits: kvtest.Limits{Evicts: evicts}})
	return &adoption{T: t, codec: codec, log: log, artifacts: t.TempDir()}
}

func (a *adoption) source() *artifact.LocalSource {
	kinds := artifact.Options{Kinds: rig.StoreKinds(), MinFreeBytes: -1}
	return &artifact.LocalSource{Dir: a.artifacts, Scratch: a.TempDir(), Artifact: kinds}
}

// rowsOnly hides the files of a source's artifacts, so that a node restores them row by row.
type rowsOnly struct{ repair.Source }

func (s rowsOnly) Fetch(ctx context.Context, m repair.Manifest) (repair.Artifact, error) {
	a, err := s.Source.Fetch(ctx, m)
	return struct{ repair.Artifact }{a}, err
}

func (a *adoption) replays(c *node.Config) { c.Repair.Source = rowsOnly{a.source()} }

func refuseText(events []itemEvent, text string) (err error) {
	for _, e := range events {
		if e.Op == runtime.OpPut && e.New.Get("text").String() == text {
			err = errors.Join(err, runtime.Reject(e, errors.New("refused")))
		}
	}
	return err
}

// open opens a node of a release. With follows, a function of Follow stands in for the release's hook.
func (a *adoption) open(r itemRelease, follows bool, dir string, more ...node.Option) *itemDB {
	a.Helper()
	desc := r.schema(a.T, a.codec).Desc()
	options := []node.Option{node.Logger(testkit.Logger(a.T, "a node")), func(c *node.Config) {
		c.Buckets = func(string, node.BucketConfig, bool) (kv.Bucket, error) { return a.log, nil }
		c.Repair.Source, c.Store.BallastBytes, c.Validator = a.source(), -1, ruleInOption{}
		if r.validator != nil {
			c.Validator = r.validator
		}
	}}
	switch {
	case r.hook != "" && follows:
		options = append(options, node.Follow(func(_ context.Context, c node.Changes) error {
			return refuseText(node.Events(c, desc), r.hook)
		}, desc))
	case r.hook != "":
		options = append(options, node.Hooks(desc, nil, func(_ context.Context, events []itemEvent) error {
			return refuseText(events, r.hook)
		}))
	}
	if r.derive != "" {
		options = append(options, node.Derive(desc, func(m *rig.Item) (int, error) {
			if m.Get("text").String() == r.derive {
				return 0, errors.New("refused")
			}
			return 1, nil
		}).Option())
	}
	schema := runtime.NewSchema("test", func(b *runtime.Binder) itemTable { return runtime.BindTable(b, desc) })
	options = append(options, node.KeepEvictedRows())
	db, err := node.Open(testkit.Context(a.T), nil, dir, schema, append(options, more...)...)
	testkit.Must(a.T, err)
	a.Cleanup(func() { _ = db.Close() })
	return db
}

// export exports and closes a node that has caught up.
func (a *adoption) export(db *itemDB) artifact.Manifest {
	a.Helper()
	testkit.Must(a.T, db.Sync(testkit.Context(a.T)))
	m, err := db.Export(testkit.Context(a.T), filepath.Join(a.artifacts, "x"))
	testkit.Must(a.T, errors.Join(err, db.Close()))
	return m
}

// evictAll leaves the artifact as the only copy of its rows.
func (a *adoption) evictAll() { a.log.EvictTo(a.log.Set("anchor", "")) }

func (a *adoption) fill(rows int) {
	for i := range rows {
		id := fmt.Sprintf("k%06d", i)
		a.log.Set("item."+id, rig.ItemProto(id, uint32(i%7), fmt.Sprintf("%x", uint64(i)*0x9e3779b97f4a7c15), 0))
	}
}

func hasAdopted(db *itemDB) bool {
	r := db.Status().Repair
	return r != nil && slices.ContainsFunc(r.Decisions, func(d repair.Decision) bool {
		return d.Kernel == "adopt_files" && d.Answer == "true"
	})
}

// answers closes a node whose store is in dir, and returns all that it tells its readers and its peers.
func (a *adoption) answers(db *itemDB, dir string) map[string]string {
	a.Helper()
	ctx, all := testkit.Context(a.T), map[string]string{}
	for _, r := range rig.Collect(a.T, db.Tables.List(ctx, runtime.PrefixOf(rig.ItemKey{}, 1))) {
		all[r.Key.ID] = fmt.Sprint(r.Value.Get("text"), " at ", r.Rev.Seq(), ", stale: ", r.Stale != nil)
	}
	all["count"] = fmt.Sprint(db.Tables.Count(ctx, runtime.PrefixOf(rig.ItemKey{}, 1)))
	for rej, err := range db.Rejected(ctx) {
		all[fmt.Sprint(rej, err)] = "rejection"
	}
	s := db.Status()
	all["status"] = fmt.Sprint(s.RejectedKeys, " rejected, ", s.Unconfirmed, " unconfirmed, cursor ", db.Cursor())
	testkit.Must(a.T, db.Close())
	closed, err := pebblestore.Kind().Open(dir)
	testkit.Must(a.T, err)
	for entry := range rig.Dump(a.T, closed, store.SpaceIndex) {
		all[entry] = "index entry"
	}
	facts, err := layout.FactsOf(closed)
	testkit.Must(a.T, errors.Join(err, closed.Close()))
	all["log"] = fmt.Sprint(facts.Bucket, facts.Scope, facts.Log.CreatedUnixNano)
	all["doubts"] = fmt.Sprint("may lack rows: ", layout.Doubt(facts.Audit) != 0, ", loading: ", facts.Loading)
	return all
}

// compare starts two new nodes, of which one may adopt the artifact's files. It returns their answers.
func (a *adoption) compare(r itemRelease, follows, wantAdopted bool, more ...node.Option) map[string]string {
	a.Helper()
	// An audit can mark more rows as unconfirmed, and might finish on only one of the nodes before they are compared.
	more = append(more, func(c *node.Config) { c.Repair.AuditEvery = -1 })
	dir, replayDir := a.TempDir(), a.TempDir()
	want := a.answers(a.open(r, follows, replayDir, append(more, a.replays)...), replayDir)
	db := a.open(r, follows, dir, more...)
	if got := hasAdopted(db); got != wantAdopted {
		a.Errorf("the node has adopted the files: %v, want %v; its repair: %+v", got, wantAdopted, db.Status().Repair)
	}
	if diff := rig.DiffMaps(a.answers(db, dir), want); diff != "" {
		a.Errorf("the node differs from one that has restored each row:\n%s", diff)
	}
	return want
}

func TestAdoptedFilesGiveTheRowsOfARestore(t *testing.T) {
	t.Parallel()
	pairs := releasePairs()
	pairs["the same release"] = releasePair{}
	pairs["a new hook"] = releasePair{after: itemRelease{hook: "bad"}}
	for name, pair := range pairs {
		t.Run(name, func(t *testing.T) {
			testkit.Sample(t, 4)
			a := newAdoption(t, "CODEC_PROTO", true)
			if pair.onlyIn != "" {
				a.codec = pair.onlyIn
			}
			exporter := a.open(pair.before, false, t.TempDir())
			if a.codec == "CODEC_PROTO" { // these become last good values
				a.log.Set("item.broken", rig.ItemProto("broken", 1, "bad", 1))
				a.log.Set("item.misplaced", rig.ItemProto("misplaced", 1, "good", 1))
				testkit.Must(t, exporter.Sync(testkit.Context(t)))
			}
			writeReleaseRows(t, a.log, a.codec)
			a.export(exporter)
			a.evictAll()
			if got := a.compare(pair.after, false, pair.after.hook == ""); got["count"] == "0 <nil>" {
				t.Errorf("the restored node has no rows: %v", got)
			}
			if pair.after.hook != "" {
				a.compare(pair.after, true, true)
			}
		})
	}
}

func TestFilesAreAdoptedOnlyWhereThatIsRight(t *testing.T) {
	t.Parallel()
	halts := itemRelease{options: "on_reject: ON_REJECT_HALT "}
	secret := itemRelease{edit: [2]string{"text = 3", "text = 3 [debug_redact = true]"}}
	for name, test := range map[string]struct {
		before, after itemRelease
		arrange       func(a *adoption, exporterDir string) // before the exporter's last start
		scope         string
		adopts        bool
	}{
		"a secret that the exporter knows": {before: secret, after: secret, adopts: true},
		"a secret that it does not":        {after: secret},
		"a table that halts":               {before: halts, after: halts, adopts: true},
		"one that halts by other rules":    {after: halts},
		"a narrower scope":                 {scope: "item."},
		"an exporter that began too late":  {arrange: func(a *adoption, _ string) { a.evictAll() }, adopts: true},
		"an exporter with unconfirmed rows": {arrange: func(a *adoption, dir string) {
			testkit.Must(a.T, a.open(itemRelease{}, false, dir).Close())
			a.log.Set("item.k000001", rig.ItemProto("k000001", 1, "missed", 0))
			a.evictAll()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			a, dir := newAdoption(t, "CODEC_PROTO", true), t.TempDir()
			a.fill(10)
			if test.arrange != nil {
				test.arrange(a, dir)
			}
			a.log.Set("item.last", rig.ItemProto("last", 1, "last", 0))
			a.export(a.open(test.before, false, dir))
			a.evictAll()
			var scope []node.Option
			if test.scope != "" {
				scope = append(scope, node.Scope(test.scope))
			}
			if got := a.compare(test.after, false, test.adopts, scope...); got["last"] == "" {
				t.Errorf("the restored node lacks the last row: %v", got)
			}
		})
	}
}

// A store keeps serving a row that an earlier version accepted under a doubtful key, and a new node rejects that row.
func TestAdoptionRejectsARowThatOnlyAnOldStoreServes(t *testing.T) {
	t.Parallel()
	a, dir, ctx := newAdoption(t, "CODEC_PROTO", true), t.TempDir(), testkit.Context(t)
	fills := itemRelease{options: "bind: BIND_FILL"}
	a.fill(3)
	testkit.Must(t, a.open(fills, false, dir).Close())
	a.log.Set("item.node_1", rig.ItemProto("", 1, "doubtful", 0))
	entry := testkit.Value(a.log.Entry(ctx, "item.node_1"))
	old := testkit.Value(pebblestore.Open(dir, pebblestore.Options{BallastBytes: -1}))
	unchecked := &store.Batch{Updates: []kv.Update{entry.Update}, Ops: []store.Op{
		{Key: store.MetaKey(index.RulesMark("item.v1.Item")), Delete: true},
		{Key: store.MetaKey(rowcodec.MetaCount + "item.v1.Item"), Delete: true},
	}}
	testkit.Must(t, errors.Join(old.Apply(ctx, unchecked, kv.CursorAt(entry.Version.Seq())), old.Close()))

	exporter := a.open(fills, false, dir)
	if n, err := exporter.Tables.Count(ctx, runtime.PrefixOf(rig.ItemKey{}, 1)); n != 4 {
		t.Fatalf("the exporter serves %d rows (%v), want 4", n, err)
	}
	a.export(exporter)
	a.evictAll()
	if got := a.compare(fills, false, true); got["count"] != "3 <nil>" {
		t.Errorf("the new node has %v, want 3 rows", got)
	}
}

// stepLog calls a function at each step of an adoption.
type stepLog struct {
	slog.Handler
	step func(name string)
}

func (stepLog) Enabled(context.Context, slog.Level) bool { return true }

func (l stepLog) Handle(_ context.Context, r slog.Record) error {
	if strings.Contains(r.Message, "adopting") {
		r.Attrs(func(a slog.Attr) bool { l.step(a.Value.String()); return false })
	}
	return nil
}

// copyFiles returns a copy of a directory's files, which is what a kill would leave.
func copyFiles(t *testing.T, dir string) string {
	to := t.TempDir()
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		target := filepath.Join(to, strings.TrimPrefix(path, dir))
		switch {
		case err != nil:
		case e.IsDir():
			err = os.MkdirAll(target, 0o700)
		case e.Type().IsRegular():
			var data []byte
			if data, err = os.ReadFile(path); err == nil {
				err = os.WriteFile(target, data, 0o600)
			}
		}
		if errors.Is(err, fs.ErrNotExist) { // Pebble removes obsolete files in the background
			return nil
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
	return to
}

func TestAKillAtEachStepOfAnAdoptionLeavesNoStoreOrAWholeOne(t *testing.T) {
	t.Parallel()
	a, dir := newAdoption(t, "CODEC_PROTO", true), t.TempDir()
	a.fill(50)
	writeReleaseRows(t, a.log, a.codec)
	a.export(a.open(itemRelease{}, false, t.TempDir()))
	a.evictAll()
	next := itemRelease{options: `max_value_bytes: 64 index: {name: "by_text" fields: "text"}`}
	left, stops := map[string]string{}, 0
	db := a.open(next, false, dir, node.Overlap(), func(c *node.Config) {
		c.Logger = slog.New(stepLog{slog.DiscardHandler, func(step string) { left[step] = copyFiles(t, dir) }})
		c.Events.Rebuild = func(p runtime.RebuildProgress) { left["rebuilding "+p.Index] = copyFiles(t, dir) }
		c.Events.Stopped = func(kv.Cursor, error) { stops++ }
	})
	want := a.answers(db, dir)
	if len(left) != 8 || stops != 1 {
		t.Errorf("%d steps and %d calls of Events.Stopped, want 8 and 1: %v", len(left), stops, left)
	}
	for step, dir := range left {
		if diff := rig.DiffMaps(a.answers(a.open(next, false, dir), dir), want); diff != "" {
			t.Errorf("after a kill at the step %q:\n%s", step, diff)
		}
		if stores, _ := filepath.Glob(filepath.Join(dir, layout.OverlapPrefix+"*")); len(stores) > 0 {
			t.Errorf("after a kill at the step %q, the directory keeps %v", step, stores)
		}
	}
}

func TestAnAdoptionWritesNoRow(t *testing.T) {
	t.Parallel()
	a := newAdoption(t, "CODEC_PROTO", true)
	a.fill(10_000)
	exporterDir := t.TempDir()
	testkit.Must(t, a.open(itemRelease{}, false, exporterDir).Close()) // the restart moves the last rows into sstables
	m := a.export(a.open(itemRelease{}, false, exporterDir))
	a.evictAll()
	var flushed, updates atomic.Int64
	db := a.open(itemRelease{}, false, t.TempDir(), func(c *node.Config) {
		c.Events.Flushed = func(f runtime.Flushed) { updates.Add(int64(f.Updates)) }
		c.Store.Events = &pebble.EventListener{FlushEnd: func(i pebble.FlushInfo) {
			for _, table := range i.Output {
				flushed.Add(int64(table.Size))
			}
		}}
	})
	n, err := db.Tables.Count(testkit.Context(t), runtime.PrefixOf(rig.ItemKey{}, 1))
	testkit.Must(t, errors.Join(err, db.Close()))
	if n != 10_000 || updates.Load() > 1 || flushed.Load() > m.Size()/10 {
		t.Errorf("%d rows took %d updates and %d bytes of sstables; want 10000, one, and a tenth of %d bytes",
			n, updates.Load(), flushed.Load(), m.Size())
	}
}

// largeLog claims a million keys.
type largeLog struct{ *kvtest.Log }

func (l largeLog) Info(ctx context.Context) (kv.LogInfo, error) {
	info, err := l.Log.Info(ctx)
	info.Subjects = 1_000_000
	return info, err
}

// unusedSource fails a test that looks for an artifact.
type unusedSource struct {
	repair.Source
	t *testing.T
}

func (s unusedSource) Candidates(context.Context) ([]repair.Manifest, error) {
	s.t.Error("the node looks for an artifact, want only a load of the bucket")
	return nil, nil
}

func TestABucketThatKeepsItsValuesIsLoaded(t *testing.T) {
	t.Parallel()
	a := newAdoption(t, "CODEC_PROTO", false)
	a.fill(3)
	a.open(itemRelease{}, false, t.TempDir(), func(c *node.Config) {
		c.Buckets = func(string, node.BucketConfig, bool) (kv.Bucket, error) { return largeLog{a.log}, nil }
		c.Repair.Source = unusedSource{t: t}
	})
}

// A node that is killed right after an adoption must not come back ready with the artifact's rows alone.
func TestAnAdoptedStoreIsLoadedOnlyWithTheLaterWrites(t *testing.T) {
	t.Parallel()
	a, dir := newAdoption(t, "CODEC_PROTO", true), t.TempDir()
	a.fill(3)
	a.export(a.open(itemRelease{}, false, t.TempDir()))
	a.evictAll()
	last, killed := a.log.Set("item.later", rig.ItemProto("later", 1, "later", 0)), ""
	db := a.open(itemRelease{}, false, dir, node.Logger(slog.New(stepLog{slog.DiscardHandler, func(step string) {
		if step == "committed" {
			killed = copyFiles(t, dir)
		}
	}})))
	if !hasAdopted(db) {
		t.Fatalf("the node has not adopted the files: %+v", db.Status().Repair)
	}
	db = a.open(itemRelease{}, false, killed, node.StartAtOnce())
	if s := db.Status(); s.Resumed || s.Applied < last {
		t.Errorf("Open returns at revision %d, resumed: %v; want %d and false", s.Applied, s.Resumed, last)
	}
}

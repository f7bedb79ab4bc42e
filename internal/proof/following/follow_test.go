package following

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

// The sleeps in this file are in synctest bubbles.

// TestAFollowedMapEqualsTheTables plays each event in a seeded order, and compares after each. It also compares what
// the last call of a function of Render has seen.
func TestAFollowedMapEqualsTheTables(t *testing.T) {
	for seed := range testkit.Seeds(t, testkit.Rounds[uint64](40)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			dir := t.TempDir()
			cryptotest.SetGlobalRandom(t, seed) // for the jitter of the folds
			synctest.Test(t, func(t *testing.T) { playFollowing(t, dir, testkit.Rand(t, seed, 0)) })
		})
	}
}

func playFollowing(t *testing.T, dir string, rng *rand.Rand) {
	w := &followWorld{t: t, dir: dir, rng: rng, disk: &memDisk{vfs.NewCrashableMem()}}
	w.log = kvtest.NewLog(kvtest.Options{Bucket: "test", History: 1 + rng.IntN(3)})
	w.start()
	defer func() { _ = w.fold.Close() }()
	type event struct {
		name string
		play func()
	}
	play := func(more ...event) {
		events := append(more,
			event{"writes", w.writeSome}, event{"a batch", w.writeBatch}, event{"a bad row", w.badRow},
			event{"failed commits", w.failCommits}, event{"a kill", w.kill},
			event{"a restart without NATS", w.restartOffline}, event{"another release", w.otherRelease},
			event{"a bad stored row", w.badStoredRow})
		for _, i := range rng.Perm(len(events)) {
			t.Log(events[i].name)
			events[i].play()
			w.settle()
			w.compareRendered(w.compare())
		}
	}
	play(event{"an audit", w.audit}, event{"a repair", w.repair})
	w.startExporter()
	w.log.SetLimits(kvtest.Limits{Evicts: true, AllowTTL: true})
	play(event{"expiry", w.expire}, event{"a restore", w.restore})
}

// followWorld is a bucket and one node that follows three tables with two functions.
type followWorld struct {
	t    *testing.T
	dir  string
	rng  *rand.Rand
	log  *kvtest.Log
	disk disk
	// strict releases reject the text "odd", and fragile ones fail on the text "new".
	strict, fragile bool

	store  *rig.FaultStore
	fold   *runtime.Fold
	tables ft.TestTables
	maps   [2]*followedMap
	// rendered has the rows of the last call of Render's function, which is slower than the writes.
	rendered *atomic.Pointer[map[string]string]

	exporter *runtime.Fold

	mu      sync.Mutex
	reports []*runtime.RepairReport
}

// followedMap has the text and the revision of each row, by NATS key.
type followedMap struct {
	mu   sync.Mutex
	rows map[string]string
	// rejects and fails are the texts on which apply does so.
	rejects, fails map[string]bool
	// hasty makes apply return at the first such text.
	hasty bool
}

func textOf(m proto.Message) string {
	switch m := m.(type) {
	case *foldtestv1.Route:
		return m.GetNodeId()
	case *foldtestv1.Session:
		return m.GetUser()
	}
	return m.(*foldtestv1.Dropped).GetText()
}

func (m *followedMap) apply(_ context.Context, c runtime.Changes) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return errors.Join(applyTo(m, c, ft.RouteDesc), applyTo(m, c, ft.SessionDesc), applyTo(m, c, ft.DroppedDesc))
}

// applyTo changes the map before it looks at a value, which is the hardest order for the node.
func applyTo[K runtime.Key, V proto.Message](m *followedMap, c runtime.Changes, d *runtime.Desc[K, V]) (err error) {
	for _, e := range runtime.EventsOf(c, d) {
		key, text := runtime.KeyString(e.Key), textOf(e.New)
		if !e.New.ProtoReflect().IsValid() {
			delete(m.rows, key)
			continue
		}
		m.rows[key] = fmt.Sprint(text, "@", e.Rev.Seq())
		if m.fails[text] {
			panic("a bug")
		}
		if m.rejects[text] {
			err = errors.Join(err, runtime.Reject(e, errors.New("refused")))
			if m.hasty {
				break
			}
		}
	}
	return err
}

func (w *followWorld) start() {
	w.maps[0] = &followedMap{rows: map[string]string{}}
	w.maps[1] = &followedMap{
		rows: map[string]string{}, hasty: w.rng.IntN(2) == 0,
		rejects: map[string]bool{"refused": true, "odd": w.strict},
		fails:   map[string]bool{"bad": true, "new": w.fragile},
	}
	configs := []runtime.TableConfig{runtime.ForTable(ft.RouteDesc, runtime.Resident())}
	for _, i := range w.rng.Perm(len(w.maps)) {
		more := testkit.Value(runtime.Follow(w.maps[i].apply, ft.RouteDesc, ft.SessionDesc, ft.DroppedDesc))
		configs = append(configs, more...)
	}
	note := func(r *runtime.RepairReport) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.reports = append(w.reports, r)
	}
	w.store = &rig.FaultStore{Store: testkit.Value(w.disk.open())}
	b := runtime.NewBuilder(w.log, w.store, runtime.Options{
		KeepRetrying: true, Logger: slog.New(slog.DiscardHandler),
		Batch:  runtime.BatchOptions{Max: 4, BulkMax: 4 + 200*w.rng.IntN(2)},
		Events: runtime.Events{RepairDone: note, AuditDone: note},
		Repair: runtime.RepairOptions{
			Mode: runtime.RepairContinue, Scratch: w.dir, AuditEvery: time.Minute,
			Source: &artifact.LocalSource{
				Dir: filepath.Join(w.dir, "artifacts"), Scratch: w.dir,
				Artifact: artifact.Options{Kinds: rig.StoreKinds(), MinFreeBytes: -1},
			},
		},
	})
	binder := runtime.NewBinder(b, configs)
	w.tables = ft.Test.Bind(binder)
	f, err := b.Start(w.t.Context())
	testkit.Must(w.t, err)
	rendered := new(atomic.Pointer[map[string]string])
	w.fold, w.rendered = f, rendered
	go f.Render(w.t.Context(), func(ctx context.Context, s *runtime.Snapshot) error {
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return err
		}
		rendered.Store(new(w.rowsOf(ft.Test.Bind(binder.At(s)))))
		return nil
	}, ft.RouteDesc, ft.SessionDesc, ft.DroppedDesc)
}

func (w *followWorld) compareRendered(rows map[string]string) {
	w.t.Helper()
	if last := *w.rendered.Load(); !maps.Equal(last, rows) {
		w.t.Fatalf("the last call of Render's function differs from the tables: %s", rig.DiffMaps(last, rows))
	}
}

func (w *followWorld) stop() { testkit.Must(w.t, w.fold.Close()) }

func (w *followWorld) settle() {
	w.t.Helper()
	time.Sleep(30 * time.Second)
	synctest.Wait()
	if s := w.fold.Status(); !s.Hydrated || s.FlushError != "" || w.fold.Err() != nil {
		w.t.Fatalf("the node is not well: %v", s.Ready())
	}
}

func addRows[K runtime.Key, V proto.Message](t *testing.T, to map[string]string, rows runtime.Rows[K, V]) {
	for _, row := range rig.Collect(t, rows) {
		to[runtime.KeyString(row.Key)] = fmt.Sprint(textOf(row.Value), "@", row.Rev.Seq())
	}
}

func (w *followWorld) rowsOf(tables ft.TestTables) map[string]string {
	rows, ctx := map[string]string{}, w.t.Context()
	addRows(w.t, rows, tables.Route.List(ctx, ft.RouteAll()))
	addRows(w.t, rows, tables.Session.List(ctx, ft.SessionAll()))
	addRows(w.t, rows, tables.Dropped.List(ctx, ft.DroppedAll()))
	return rows
}

// compare returns the rows of the tables, after checking that each map equals them.
func (w *followWorld) compare() map[string]string {
	w.t.Helper()
	rows := w.rowsOf(w.tables)
	for i, m := range w.maps {
		m.mu.Lock()
		have := maps.Clone(m.rows)
		m.mu.Unlock()
		if !maps.Equal(have, rows) {
			w.t.Fatalf("map %d differs from the tables: %s", i, rig.DiffMaps(have, rows))
		}
		for key, row := range rows {
			if text, _, _ := strings.Cut(row, "@"); m.rejects[text] || m.fails[text] {
				w.t.Fatalf("the table serves %s at %s", row, key)
			}
		}
	}
	return rows
}

// want checks the text at a key, which is "" for no row.
func (w *followWorld) want(key, want string) {
	w.t.Helper()
	if text, _, _ := strings.Cut(w.compare()[key], "@"); text != want {
		w.t.Fatalf("key %s has %q, want %q", key, text, want)
	}
}

// Random writes go to the rows below followedRows. A row's number decides its table.
const (
	followedRows = 15
	ownRoute     = 15
	ownSession   = 16
)

func followedRow(n int, text string) (key string, value []byte) {
	var m proto.Message
	switch n % 3 {
	case 0:
		key, m = rig.RouteKey("t", fmt.Sprint(n)).String(), rig.Route("t", fmt.Sprint(n), text)
	case 1:
		key, m = ft.SessionKey{Region: "r", ID: int64(n)}.String(), &foldtestv1.Session{User: text}
	default:
		key, m = ft.DroppedKey{ID: uint32(n)}.String(), &foldtestv1.Dropped{Id: uint32(n), Text: text}
	}
	if text == "undecodable" {
		return key, []byte{0xff}
	}
	return key, testkit.Value(proto.Marshal(m))
}

func (w *followWorld) put(n int, text string) (key string) {
	key, value := followedRow(n, text)
	w.log.Set(key, string(value))
	return key
}

func (w *followWorld) someText() string {
	texts := []string{"a", "b", "c", "odd", "refused", "undecodable"}
	return texts[w.rng.IntN(len(texts))]
}

// change overwrites, deletes or purges a row.
func (w *followWorld) change(n int) {
	if w.rng.IntN(4) > 0 {
		w.put(n, w.someText())
		return
	}
	key, _ := followedRow(n, "")
	testkit.Value(w.log.Delete(w.t.Context(), key, kv.DeleteOptions{Purge: w.rng.IntN(2) == 0}))
}

func (w *followWorld) writeSome() {
	for range 1 + w.rng.IntN(30) {
		w.change(w.rng.IntN(followedRows))
	}
}

func (w *followWorld) writeBatch() {
	var b kv.Batch
	for _, n := range w.rng.Perm(followedRows)[:6] {
		key, value := followedRow(n, w.someText())
		b.Ops = append(b.Ops, kv.BatchOp{Kind: kv.BatchPut, Key: key, Value: value})
	}
	testkit.Value(w.log.WriteBatch(w.t.Context(), b))
}

func (w *followWorld) badRow() {
	n := w.rng.IntN(followedRows)
	w.put(n, "bad")
	time.Sleep(5 * time.Second)
	w.writeSome()
	w.change(n)
}

// failNext makes the next commits fail.
func (w *followWorld) failNext(commits int) {
	w.store.Mu.Lock()
	defer w.store.Mu.Unlock()
	upTo := w.store.Applies + commits
	w.store.BeforeApply = func(n int, _ *store.Batch, _ kv.Cursor) error {
		if n <= upTo {
			return errors.New("the disk fails")
		}
		return nil
	}
}

func (w *followWorld) failCommits() {
	w.failNext(1 + w.rng.IntN(4))
	w.writeSome()
}

// kill ends the node with commits that are not synced, and perhaps between its functions and their commit.
func (w *followWorld) kill() {
	testkit.Must(w.t, w.store.Sync(w.t.Context()))
	w.writeSome()
	synctest.Wait()
	w.failNext(w.rng.IntN(2))
	w.writeSome()
	synctest.Wait()
	w.disk = testkit.Value(w.disk.crashed(w.rng))
	_ = w.fold.Close() // on the disk that is left behind
	w.startOffline()
}

func (w *followWorld) startOffline() {
	for _, at := range []kvtest.Point{kvtest.PointOpen, kvtest.PointInfo, kvtest.PointList} {
		w.log.Inject(kvtest.Fault{At: at, Times: 1 << 20, Fail: true})
	}
	w.start()
	w.compare()
	w.log.ClearFaults()
}

func (w *followWorld) restartOffline() {
	w.stop()
	w.writeSome()
	w.startOffline()
}

func (w *followWorld) otherRelease() {
	key := w.put(ownRoute, "odd")
	w.settle()
	w.strict = !w.strict
	w.restartOffline()
	w.settle()
	if w.strict {
		w.want(key, "")
	} else {
		w.want(key, "odd")
	}
}

func (w *followWorld) badStoredRow() {
	key := w.put(ownRoute, "new")
	w.settle()
	w.stop()
	w.put(ownRoute, "corrected")
	w.fragile = true
	w.start()
	synctest.Wait()
	w.want(key, "corrected")
	w.fragile = false
	w.restartOffline()
}

// wantReport checks that a repair or an audit since the last call fits.
func (w *followWorld) wantReport(fits func(*runtime.RepairReport) bool) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	if slices.ContainsFunc(w.reports, fits) {
		w.reports = nil
		return
	}
	w.t.Fatalf("none of %d reports fits", len(w.reports))
}

func (w *followWorld) audit() {
	key := w.put(ownRoute, "a")
	w.settle()
	for _, u := range w.log.Retained() {
		if u.Key == key {
			w.log.RemoveMessage(u.Version.Seq())
		}
	}
	time.Sleep(3 * time.Minute)
	w.settle()
	w.want(key, "")
	w.wantReport(func(r *runtime.RepairReport) bool { return r.Deleted > 0 })
}

// repair lets the log move past the node's cursor, and lose the marker of a delete.
func (w *followWorld) repair() {
	key := w.put(ownRoute, "a")
	w.settle()
	w.stop()
	w.log.Remove(key)
	for n := range 3 * followedRows {
		w.change(n % followedRows)
	}
	w.log.PurgeMarkers()
	w.start()
	w.settle()
	w.want(key, "")
	w.wantReport(func(r *runtime.RepairReport) bool { return r.Deleted > 0 })
}

func (w *followWorld) expire() {
	route, session := w.put(ownRoute, "a"), w.put(ownSession, "a")
	w.settle()
	w.log.AgeOut(route, true)
	w.log.AgeOut(session, true)
	w.settle()
	w.want(route, "a")
	w.want(session, "")

	key, value := followedRow(ownSession+3, "a") // this one ends without a marker
	testkit.Value(w.log.Put(w.t.Context(), key, value, kv.PutOptions{TTL: time.Minute}))
	w.settle()
	w.want(key, "a")
	time.Sleep(3 * time.Minute)
	w.settle()
	w.want(key, "")
}

// restore evicts writes that only another node's artifact has.
func (w *followWorld) restore() {
	w.stop()
	w.writeSome()
	key := w.put(ownRoute, "restored")
	testkit.Must(w.t, w.exporter.WaitApplied(w.t.Context(), runtime.Seq(w.log.Bounds().Last)))
	testkit.Must(w.t, os.Mkdir(filepath.Join(w.dir, "artifacts"), 0o700))
	_, err := w.exporter.Export(w.t.Context(), filepath.Join(w.dir, "artifacts", "a"))
	testkit.Must(w.t, err)
	w.log.EvictTo(w.log.Bounds().Last)
	w.start()
	w.settle()
	w.want(key, "restored")
	w.wantReport(func(r *runtime.RepairReport) bool { return r.Artifact != "" && r.Put > 0 })
}

func (w *followWorld) startExporter() {
	w.log.Set("anchor", "") // overwrites alone must not move the log past its cursor
	s := testkit.Value((&fileDisk{filepath.Join(w.dir, "exporter")}).open())
	b := runtime.NewBuilder(w.log, s, runtime.Options{
		Logger: slog.New(slog.DiscardHandler), Repair: runtime.RepairOptions{Scratch: w.dir},
	})
	ft.Test.Bind(runtime.NewBinder(b, nil))
	w.exporter = testkit.Value(b.Start(w.t.Context()))
	w.t.Cleanup(func() { _ = w.exporter.Close() })
	w.settle()
}

package storedir

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

func open(t *testing.T, d Dir) *pebblestore.Store {
	t.Helper()
	s, err := pebblestore.Open(d.path, pebblestore.Options{FS: d.fs, BallastBytes: -1, MinFreeBytes: -1, NoRowFile: true})
	testkit.Must(t, err)
	return s
}

// write puts a row into the log and the store.
func write(t *testing.T, log *kvtest.Log, s store.Store) {
	log.Set(fmt.Sprint("k", s.Cursor().Revision()), "v")
	info, err := log.Info(t.Context())
	testkit.Must(t, err)
	updates := log.Retained()
	at := origin{Log: info.Created.UnixNano(), Revision: info.Last, Sampled: info.Last, Written: updates[len(updates)-1].UnixNano}
	identity := store.Op{Key: store.MetaKey(store.MetaLog), Value: at.identity().AppendBytes(nil)}
	testkit.Must(t, s.Apply(t.Context(), &store.Batch{Updates: updates, Ops: []store.Op{identity}}, at.cursor()))
}

// filled returns a closed store at revision 2. Its origin is at revision 1, as after a crash.
func filled(t *testing.T, fs vfs.FS) (Dir, *kvtest.Log) {
	d, log := NewDir(fs, "/store"), kvtest.NewLog(kvtest.Options{})
	for range 2 {
		s := open(t, d)
		var tasks task.Group
		d.Record(&tasks, s)
		tasks.Stop()
		write(t, log, s)
		testkit.Must(t, s.Close())
	}
	return d, log
}

func TestSetAsideSurvivesACrashAtEachStep(t *testing.T) {
	mem := vfs.NewCrashableMem()
	d, log := filled(t, mem)
	if d.manifestIsTorn() {
		t.Error("a sound manifest counts as torn")
	}
	var crashes []vfs.FS
	crash := func(errorfs.Op) error {
		crashes = append(crashes, mem.CrashClone(vfs.CrashCloneCfg{}), mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 2))}))
		return nil
	}
	testkit.Must(t, NewDir(errorfs.Wrap(mem, errorfs.InjectorFunc(crash)), d.path).SetAside(t.Context(), Log{Watcher: log}))
	resumed := 0
	for i, fs := range append(crashes, mem) {
		d := NewDir(fs, d.path)
		if d.Damage() != nil {
			testkit.Must(t, d.SetAside(t.Context(), Log{Watcher: log}))
			resumed++
		}
		s := open(t, d)
		testkit.Must(t, d.Begin(t.Context(), s))
		o, err := originOf(s)
		testkit.Must(t, errors.Join(err, s.Close()))
		if o.Revision == 2 {
			continue // nothing was moved
		}
		kept := open(t, NewDir(fs, d.Aside()))
		if o.Log == 0 || o.Revision != 0 || o.HasRows || kept.Cursor() != kv.CursorAt(2) {
			t.Errorf("crash %d: the new store is %+v, and the old one is at %v", i, o, kept.Cursor())
		}
		testkit.Must(t, kept.Close())
	}
	if resumed == 0 {
		t.Error("no crash interrupted the move")
	}
}

func TestALogThatLacksRowsIsRefused(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*kvtest.Log, *origin)
		want   Verdict
	}{
		"rewound to the origin": {func(l *kvtest.Log, _ *origin) { l.Rewind(1) }, Rewound},
		"rewound and written":   {func(l *kvtest.Log, _ *origin) { l.Rewind(1); l.Set("other", "v") }, Rewound},
		"a limit was removed":   {func(_ *kvtest.Log, o *origin) { o.Evicted = true }, Evicted},
		"a mirror":              {func(_ *kvtest.Log, o *origin) { o.Evicted, o.Mirror = true, true }, Reload},
	} {
		d, log := filled(t, vfs.NewMem())
		o, known := d.findOrigin(t.Context())
		c.change(log, &o)
		_, err := Log{Watcher: log}.check(t.Context(), o, known)
		got := Reload
		if r, ok := errors.AsType[*Refusal](err); ok {
			got = r.Verdict
		}
		if got != c.want {
			t.Errorf("%s: %v; want verdict %d", name, err, c.want)
		}
	}
}

func TestTheOriginFollowsAnOpenStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, log := filled(t, vfs.NewMem())
		s := open(t, d)
		var tasks task.Group
		d.Record(&tasks, s)
		time.Sleep(time.Hour)
		write(t, log, s)
		tasks.Committed.Notify()
		time.Sleep(recordEvery)
		synctest.Wait()
		if o, _ := d.readOrigin(); o.Revision != 3 || o.Durable != 3 {
			t.Errorf("the origin is %+v", o)
		}
		tasks.Stop()
		testkit.Must(t, s.Close())
	})
}

func TestAManifestThatACrashHasTornIsNoDamage(t *testing.T) {
	d, _ := filled(t, vfs.NewMem())
	names, err := d.fs.List(d.path)
	testkit.Must(t, err)
	name := slices.Max(slices.DeleteFunc(names, func(n string) bool { return !strings.HasPrefix(n, "MANIFEST") }))
	text, err := d.read(name)
	testkit.Must(t, err)
	f, err := d.fs.Create(d.join(name), vfs.WriteCategoryUnspecified)
	testkit.Must(t, err)
	_, err = f.Write(append(text, text[:10]...))
	testkit.Must(t, errors.Join(err, f.Close()))
	if !d.manifestIsTorn() || d.Damage() != nil {
		t.Errorf("torn: %v, damage: %v", d.manifestIsTorn(), d.Damage())
	}
}

// An earlier release does not know the origin, and may use the directory for a long time.
func TestAnOldDecisionDoesNotMoveAWholeStore(t *testing.T) {
	d, log := filled(t, vfs.NewMem())
	testkit.Must(t, d.writeOrigin(origin{Stage: stageMoving}))
	log.Rewind(1)
	if err := d.SetAside(t.Context(), Log{Watcher: log}); !errors.As(err, new(*Refusal)) || !d.Opens() {
		t.Errorf("SetAside returns %v; the store opens: %v", err, d.Opens())
	}
}

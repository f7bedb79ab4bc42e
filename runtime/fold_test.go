package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func TestHydrateThenDelta(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		dir, log := t.TempDir(), rig.NewLog()
		for i := range 500 {
			rig.SetRoute(t, log, rig.Route("t1", fmt.Sprintf("d%03d", i), "n1"))
		}
		tb := rig.Start(t, log, rig.OpenStore(t, b, dir), rig.StartOptions{})
		tb.Hydrated(t)
		if st := tb.Fold.Status(); st.Updates != 500 || st.State != runtime.StateLive || st.Applied != 500 {
			t.Fatalf("status %+v", st)
		}
		rig.WantRoute(t, tb, "t1", "d042", "n1")
		tb.Close(t)

		for i := range 20 {
			rig.SetRoute(t, log, rig.Route("t1", fmt.Sprintf("d%03d", i), "n2"))
		}
		log.Remove(rig.RouteKey("t1", "d499").String())
		tb = rig.Start(t, log, rig.OpenStore(t, b, dir), rig.StartOptions{})
		tb.Hydrated(t)
		if st := tb.Fold.Status(); st.Updates != 21 {
			t.Fatalf("%d updates arrived after the restart, want only the 21 of the delta", st.Updates)
		}
		rig.WantRoute(t, tb, "t1", "d000", "n2")
		rig.WantRoute(t, tb, "t1", "d100", "n1")
		rig.WantRoute(t, tb, "t1", "d499", "")
	})
}

func TestReadsBeforeTheServerIsReached(t *testing.T) {
	t.Parallel()
	dir, log := t.TempDir(), rig.NewLog()
	rig.SetRoute(t, log, rig.Route("t", "d", "n"))
	b := rig.Backends[1]
	tb := rig.Start(t, log, rig.OpenStore(t, b, dir), rig.StartOptions{})
	tb.Hydrated(t)
	tb.Close(t)

	log.Inject(kvtest.Fault{At: kvtest.PointOpen, Times: 3, Fail: true})
	lost := make(chan error, 8)
	tb = rig.Start(t, log, rig.OpenStore(t, b, dir), rig.StartOptions{Fold: runtime.Options{Events: runtime.Events{WatchLost: func(err error) { lost <- err }}}})
	rig.WantRoute(t, tb, "t", "d", "n")
	select {
	case err := <-lost:
		if !errors.Is(err, kvtest.ErrInjected) {
			t.Fatal(err)
		}
	case <-testkit.Context(t).Done():
		t.Fatal("the outage was not reported")
	}
	rig.SetRoute(t, log, rig.Route("t", "d", "n2"))
	tb.Hydrated(t)
	rig.WantRoute(t, tb, "t", "d", "n2")
}

func TestLostWatchResumes(t *testing.T) {
	log := rig.NewLog()
	tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{})
	tb.Hydrated(t)
	for i := range 50 {
		rig.SetRoute(t, log, rig.Route("t", fmt.Sprint(i), "n"))
		if i%10 == 0 {
			log.LoseWatches()
		}
	}
	tb.CaughtUp(t, log)
	if n := len(rig.Collect(t, tb.Routes.List(testkit.Context(t), ft.RouteAll()))); n != 50 {
		t.Fatalf("%d routes, want 50", n)
	}
}

func TestReads(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log := rig.NewLog()
		for _, r := range []string{"t1/a", "t1/b", "t1/c.x", "t10/a", "t2/a", "t2/b"} {
			tenant, domain, _ := strings.Cut(r, "/")
			rig.SetRoute(t, log, rig.Route(tenant, domain, "n-"+r))
			rig.Set(t, log, ft.RouteMetaKey{Tenant: tenant, Domain: domain}.String(), &foldtestv1.RouteMeta{Tenant: tenant, Domain: domain})
		}
		rig.Set(t, log, "settings", &foldtestv1.Settings{Motd: "hi"})
		rig.Set(t, log, "settingsx", &foldtestv1.Settings{Motd: "no table"})
		tb := rig.Start(t, log, rig.OpenStore(t, b, t.TempDir()), rig.StartOptions{})
		tb.Hydrated(t)
		ctx := testkit.Context(t)

		names := func(rows []ft.RouteRow) string {
			var out []string
			for _, r := range rows {
				if r.Value != nil && (r.Value.Tenant != r.Key.Tenant || r.Value.Domain != r.Key.Domain) {
					t.Errorf("row %v has value %v", r.Key, r.Value)
				}
				out = append(out, r.Key.Tenant+"/"+r.Key.Domain)
			}
			return strings.Join(out, " ")
		}
		list := func(p ft.RoutePrefix, o ...runtime.ReadOption) string {
			return names(rig.Collect(t, tb.Routes.List(ctx, p, o...)))
		}
		for _, c := range []struct{ name, got, want string }{
			{"all", list(ft.RouteAll()), "t1/a t1/b t1/c.x t10/a t2/a t2/b"},
			{"one tenant", list(ft.RouteByTenant("t1")), "t1/a t1/b t1/c.x"},
			{"no tenant", list(ft.RouteByTenant("t")), ""},
			{"reverse", list(ft.RouteByTenant("t1"), runtime.Reverse()), "t1/c.x t1/b t1/a"},
			{"limit", list(ft.RouteAll(), runtime.Limit(2)), "t1/a t1/b"},
			{"keys only", list(ft.RouteAll(), runtime.KeysOnly(), runtime.Reverse(), runtime.Limit(1)), "t2/b"},
			{"range", names(rig.Collect(t, tb.Routes.Range(ctx, runtime.Incl(rig.RouteKey("t1", "b")), runtime.Excl(rig.RouteKey("t2", "a"))))), "t1/b t1/c.x t10/a"},
			{"range excl incl", names(rig.Collect(t, tb.Routes.Range(ctx, runtime.Excl(rig.RouteKey("t1", "b")), runtime.Incl(rig.RouteKey("t2", "a"))))), "t1/c.x t10/a t2/a"},
			{"unbounded", names(rig.Collect(t, tb.Routes.Range(ctx, runtime.Unbounded[ft.RouteKey](), runtime.Incl(rig.RouteKey("t1", "a"))))), "t1/a"},
			{"empty range", names(rig.Collect(t, tb.Routes.Range(ctx, runtime.Incl(rig.RouteKey("t2", "b")), runtime.Incl(rig.RouteKey("t1", "a"))))), ""},
		} {
			if c.got != c.want {
				t.Errorf("%s: %q, want %q", c.name, c.got, c.want)
			}
		}
		edge := func(row ft.RouteRow, ok bool, err error) string {
			if err != nil {
				t.Fatal(err)
			}
			if !ok {
				return ""
			}
			return row.Key.Tenant + "/" + row.Key.Domain
		}
		for _, c := range []struct{ name, got, want string }{
			{"first", edge(tb.Routes.First(ctx, ft.RouteByTenant("t2"))), "t2/a"},
			{"last", edge(tb.Routes.Last(ctx, ft.RouteByTenant("t1"))), "t1/c.x"},
			{"no first", edge(tb.Routes.First(ctx, ft.RouteByTenant("zz"))), ""},
			{"ceil hit", edge(tb.Routes.Ceil(ctx, ft.RouteByTenant("t1"), rig.RouteKey("t1", "b"))), "t1/b"},
			{"ceil above", edge(tb.Routes.Ceil(ctx, ft.RouteByTenant("t1"), rig.RouteKey("t1", "bb"))), "t1/c.x"},
			{"ceil past", edge(tb.Routes.Ceil(ctx, ft.RouteByTenant("t1"), rig.RouteKey("t1", "d"))), ""},
			{"ceil before", edge(tb.Routes.Ceil(ctx, ft.RouteByTenant("t2"), rig.RouteKey("t1", "a"))), "t2/a"},
			{"floor hit", edge(tb.Routes.Floor(ctx, ft.RouteByTenant("t1"), rig.RouteKey("t1", "b"))), "t1/b"},
			{"floor below", edge(tb.Routes.Floor(ctx, ft.RouteByTenant("t1"), rig.RouteKey("t1", "bb"))), "t1/b"},
			{"floor before", edge(tb.Routes.Floor(ctx, ft.RouteByTenant("t2"), rig.RouteKey("t1", "z"))), ""},
			{"floor past", edge(tb.Routes.Floor(ctx, ft.RouteByTenant("t2"), rig.RouteKey("t9", "z"))), "t2/b"},
		} {
			if c.got != c.want {
				t.Errorf("%s: %q, want %q", c.name, c.got, c.want)
			}
		}
		if n, err := tb.Routes.Count(ctx, ft.RouteByTenant("t1")); err != nil || n != 3 {
			t.Errorf("count %d, %v", n, err)
		}
		if keys := rig.Collect(t, tb.Metas.Keys(ctx, ft.RouteMetaByTenant("t2"))); len(keys) != 2 {
			t.Errorf("metas of t2: %v", keys)
		}
		if row, ok := rig.Get(t, tb.Settings.Table, ft.SettingsKey{}); !ok || row.Value.Motd != "hi" || row.Rev.Seq() == 0 || row.Time.IsZero() {
			t.Errorf("settings %+v %v", row, ok)
		}
		if rows := rig.Collect(t, tb.Settings.List(ctx, ft.SettingsAll())); len(rows) != 1 {
			t.Errorf("settings rows: %v", rows)
		}
		if ok, err := tb.Routes.Has(ctx, rig.RouteKey("t1", "a")); err != nil || !ok {
			t.Errorf("has: %v %v", ok, err)
		}
		dst := rig.Route("left", "over", "x")
		dst.Tags = []string{"stale"}
		if ok, err := tb.Routes.GetInto(ctx, rig.RouteKey("t10", "a"), dst); err != nil || !ok || !proto.Equal(dst, rig.Route("t10", "a", "n-t10/a")) {
			t.Errorf("get into: %v %v %v", dst, ok, err)
		}
		if st := tb.Fold.Status(); st.Unmatched["settingsx"] != 1 || len(st.Unmatched) != 1 {
			t.Errorf("unmatched %v", st.Unmatched)
		}
		ended, cancel := context.WithCancel(ctx)
		cancel()
		if _, _, err := tb.Routes.Get(ended, rig.RouteKey("t1", "a")); !errors.Is(err, context.Canceled) {
			t.Errorf("get under an ended context: %v", err)
		}
		for _, err := range tb.Routes.List(ended, ft.RouteAll()) {
			if !errors.Is(err, context.Canceled) {
				t.Errorf("list under an ended context: %v", err)
			}
		}
	})
}

func TestSnapshotIsOneMoment(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log := rig.NewLog()
		rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		tb := rig.Start(t, log, rig.OpenStore(t, b, t.TempDir()), rig.StartOptions{})
		tb.Hydrated(t)
		snap, err := tb.Fold.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		before, err := snap.Digest(testkit.Context(t))
		if err != nil {
			t.Fatal(err)
		}
		rig.SetRoute(t, log, rig.Route("t", "a", "2"))
		rig.SetRoute(t, log, rig.Route("t", "b", "2"))
		tb.CaughtUp(t, log)
		old := tb.Routes.At(snap)
		if rows := rig.Collect(t, old.List(testkit.Context(t), ft.RouteAll())); len(rows) != 1 || rows[0].Value.NodeId != "1" {
			t.Fatalf("snapshot shows %v", rows)
		}
		if n, err := old.Count(testkit.Context(t), ft.RouteAll()); err != nil || n != 1 {
			t.Fatalf("snapshot counts %d, %v", n, err)
		}
		if again, err := snap.Digest(testkit.Context(t)); err != nil || again != before || snap.Cursor() != kv.CursorAt(1) {
			t.Fatalf("digest %v, was %v; cursor %v; %v", again, before, snap.Cursor(), err)
		}
		if err := snap.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

func TestRefusesForeignStores(t *testing.T) {
	dir, log := t.TempDir(), rig.NewLog()
	tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
	tb.Hydrated(t)
	tb.Close(t)

	s := rig.OpenStore(t, rig.Backends[0], dir)
	defer func() { _ = s.Close() }()
	other := kvtest.NewLog(kvtest.Options{Bucket: "other"})
	_, err := rig.TryStart(t, other, s, rig.StartOptions{Fold: runtime.Options{Bucket: "test"}})
	var be *runtime.BucketError
	if !errors.As(err, &be) || be.Has != "test" || be.Want != "other" || !errors.Is(err, runtime.ErrWrongBucket) {
		t.Fatalf("store of another bucket: %v", err)
	}
	scope, err := runtime.Prefixes("route.")
	if err != nil {
		t.Fatal(err)
	}
	b := runtime.NewBuilder(log, s, runtime.Options{Scope: scope, Logger: rig.Quiet})
	if _, err := ft.RegisterRoute(b); err != nil {
		t.Fatal(err)
	}
	var se *runtime.ScopeError
	if _, err := b.Start(testkit.Context(t)); !errors.As(err, &se) || se.Stored != ">" || se.Want != "route." {
		t.Fatalf("store of another scope: %v", err)
	}
}

func TestRegisterRefuses(t *testing.T) {
	s := rig.OpenStore(t, rig.Backends[0], t.TempDir())
	defer func() { _ = s.Close() }()
	scope, err := runtime.Prefixes("settings")
	if err != nil {
		t.Fatal(err)
	}
	b := runtime.NewBuilder(rig.NewLog(), s, runtime.Options{Scope: scope, Logger: rig.Quiet})
	if _, err := ft.RegisterForeign(b); !errors.Is(err, runtime.ErrWrongBucket) || !strings.Contains(err.Error(), `"elsewhere"`) {
		t.Errorf("table of another bucket: %v", err)
	}
	if _, err := ft.RegisterRoute(b); err == nil || !strings.Contains(err.Error(), "outside of the node's scope") {
		t.Errorf("table outside of the scope: %v", err)
	}
	if _, err := ft.RegisterSettings(b, ft.WithDocHooks(ft.DocHookFuncs{})); err == nil || !strings.Contains(err.Error(), "hooks belong to another table") {
		t.Errorf("hooks of another table: %v", err)
	}
	if _, err := ft.RegisterSettings(b); err != nil {
		t.Fatal(err)
	}
	if _, err := ft.RegisterSettings(b); err == nil || !strings.Contains(err.Error(), "registered already") {
		t.Errorf("table twice: %v", err)
	}
	if _, err := runtime.NewBuilder(rig.NewLog(), s, runtime.Options{Batch: runtime.BatchOptions{Max: -1}}).Start(testkit.Context(t)); err == nil || !strings.Contains(err.Error(), "Max is -1") {
		t.Errorf("bad options: %v", err)
	}
	if _, err := runtime.NewBuilder(nil, nil, runtime.Options{}).Start(testkit.Context(t)); err == nil {
		t.Error("no bucket and no store were accepted")
	}
}

func TestPeekReportsWhenItCannot(t *testing.T) {
	log := rig.NewLog()
	rig.SetRoute(t, log, rig.Route("t", "a", "1"))
	tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{})
	tb.Hydrated(t)
	defer func() {
		if p := recover(); p == nil || !strings.Contains(fmt.Sprint(p), "fold.Resident()") {
			t.Errorf("Peek of a table that is not resident: %v", p)
		}
	}()
	tb.Routes.Peek(rig.RouteKey("t", "a"))
}

func TestResident(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		dir, log := t.TempDir(), rig.NewLog()
		o := rig.StartOptions{Routes: []runtime.TableOption{runtime.Resident()}, Sessions: []runtime.TableOption{runtime.Resident()}, Dropped: []runtime.TableOption{runtime.Resident()}}
		rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		rig.Set(t, log, "session.eu.pa5", &foldtestv1.Session{User: "u"})
		rig.Set(t, log, "dropped.a1", &foldtestv1.Dropped{Id: 1, Text: "x"})
		tb := rig.Start(t, log, rig.OpenStore(t, b, dir), o)
		tb.Hydrated(t)
		if v, ok := tb.Routes.Peek(rig.RouteKey("t", "a")); !ok || v.NodeId != "1" {
			t.Fatalf("peek %v %v", v, ok)
		}
		if v, ok := tb.Sessions.Peek(ft.SessionKey{Region: "eu", ID: 5}); !ok || v.Region != "eu" || v.Id != 5 || v.User != "u" {
			t.Fatalf("peek %v %v", v, ok)
		}
		tb.Close(t)
		rig.SetRoute(t, log, rig.Route("t", "b", "2"))
		log.AgeOut("session.eu.pa5", true)
		log.Set("dropped.a1", "\xff")
		tb = rig.Start(t, log, rig.OpenStore(t, b, dir), o)
		if v, ok := tb.Routes.Peek(rig.RouteKey("t", "a")); !ok || v.NodeId != "1" {
			t.Fatalf("peek of what was on disk: %v %v", v, ok)
		}
		tb.CaughtUp(t, log)
		if v, ok := tb.Routes.Peek(rig.RouteKey("t", "b")); !ok || v.NodeId != "2" {
			t.Fatalf("peek %v %v", v, ok)
		}
		if _, ok := tb.Sessions.Peek(ft.SessionKey{Region: "eu", ID: 5}); ok {
			t.Fatal("a session whose value aged out is still there")
		}
		if _, ok := tb.Dropped.Peek(ft.DroppedKey{ID: 1}); ok {
			t.Fatal("a dropped row is still there")
		}
		log.Remove(rig.RouteKey("t", "a").String())
		tb.CaughtUp(t, log)
		if _, ok := tb.Routes.Peek(rig.RouteKey("t", "a")); ok {
			t.Fatal("a deleted row is still there")
		}
	})
}

func TestReadsBeforeStart(t *testing.T) {
	s := rig.OpenStore(t, rig.Backends[0], t.TempDir())
	defer func() { _ = s.Close() }()
	b := runtime.NewBuilder(rig.NewLog(), s, runtime.Options{Logger: rig.Quiet})
	routes, err := ft.RegisterRoute(b, runtime.Resident())
	if err != nil {
		t.Fatal(err)
	}
	ctx := testkit.Context(t)
	if _, _, err := routes.Get(ctx, rig.RouteKey("t", "a")); !errors.Is(err, runtime.ErrNotStarted) {
		t.Errorf("Get: %v", err)
	}
	if _, err := routes.Count(ctx, ft.RouteAll()); !errors.Is(err, runtime.ErrNotStarted) {
		t.Errorf("Count: %v", err)
	}
	for _, err := range routes.List(ctx, ft.RouteAll()) {
		if !errors.Is(err, runtime.ErrNotStarted) {
			t.Errorf("List: %v", err)
		}
	}
	for _, err := range routes.Watch(ctx, nil) {
		if !errors.Is(err, runtime.ErrNotStarted) {
			t.Errorf("Watch: %v", err)
		}
	}
	defer func() {
		if recover() == nil {
			t.Error("Peek of a fold that was not started did not say so")
		}
	}()
	routes.Peek(rig.RouteKey("t", "a"))
}

// resumeFromStart opens its first watch over the whole log, as a resume would, where a re-list would deliver only the
// last message of each key.
type resumeFromStart struct{ *kvtest.Log }

func (r resumeFromStart) Open(ctx context.Context, req kv.OpenRequest) (kv.Watch, error) {
	if !req.After.IsNone() {
		return r.Log.Open(ctx, req)
	}
	info, err := r.Log.Info(ctx)
	if err != nil {
		return nil, err
	}
	return &wholeLog{info: info, updates: r.Log.Retained()}, nil
}

// wholeLog delivers a log's retained messages in one go.
type wholeLog struct {
	info    kv.LogInfo
	updates []kv.Update
	done    bool
}

func (w *wholeLog) Info() kv.LogInfo { return w.info }

func (w *wholeLog) Next(ctx context.Context, into kv.Delivery, _, _ int) (kv.Delivery, error) {
	if w.done {
		<-ctx.Done()
		return into, ctx.Err()
	}
	w.done = true
	into.Updates = append(into.Updates, w.updates...)
	into.Frontier = w.info.Last
	return into, nil
}

func (w *wholeLog) Close(context.Context) error { return nil }

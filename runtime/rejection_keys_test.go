package runtime_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
)

func TestKeepOldServesTheLastAcceptedValue(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		dir, log := t.TempDir(), rig.NewLog()
		r := &recorder{}
		o := rig.StartOptions{Routes: []runtime.TableOption{ft.WithRouteHooks(r), runtime.Resident()}}
		rev := rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		tb := rig.Start(t, log, rig.OpenStore(t, b, dir), o)
		tb.Hydrated(t)
		r.take()

		bad := log.Set(rig.RouteKey("t", "a").String(), "\xff\xff")
		neverGood := log.Set(rig.RouteKey("t", "b").String(), "\x0a")
		mismatch := rig.Set(t, log, rig.RouteKey("t", "c").String(), rig.Route("t", "other", "1"))
		check := func() {
			t.Helper()
			row, ok := rig.Get(t, tb.Routes.Table, rig.RouteKey("t", "a"))
			if !ok || row.Value.NodeId != "1" || row.Rev.Seq() != rev || row.Stale == nil || row.Stale.Code != runtime.ValueDecode || row.Stale.Revision != bad || row.Stale.Table != "Route" {
				t.Fatalf("row %+v %v, stale %v", row, ok, row.Stale)
			}
			rig.WantRoute(t, tb, "t", "b", "")
			rig.WantRoute(t, tb, "t", "c", "")
			rejs := rig.Collect(t, tb.Routes.Rejected(testkit.Context(t)))
			if len(rejs) != 3 || rejs[0].Revision != bad || rejs[1].Revision != neverGood || rejs[2].Revision != mismatch || rejs[2].Code != runtime.KeyValueMismatch || rejs[2].Field != "domain" {
				t.Fatalf("rejected %v", rejs)
			}
			if rows := rig.Collect(t, tb.Routes.List(testkit.Context(t), ft.RouteAll())); len(rows) != 1 || rows[0].Stale == nil {
				t.Fatalf("list %v", rows)
			}
			if v, ok := tb.Routes.Peek(rig.RouteKey("t", "a")); !ok || v.NodeId != "1" {
				t.Fatalf("peek %v %v", v, ok)
			}
			if st := tb.Fold.Status(); st.RejectedKeys != 3 {
				t.Fatalf("status %+v", st)
			}
		}
		tb.CaughtUp(t, log)
		check()
		if got := r.take(); got != "" {
			t.Fatalf("hooks saw %q of rejected updates", got)
		}
		tb.Close(t)
		tb = rig.Start(t, log, rig.OpenStore(t, b, dir), o)
		check()

		// A second bad value keeps the same old one; a good one, and a delete, end it.
		log.Set(rig.RouteKey("t", "a").String(), "\xfe")
		tb.CaughtUp(t, log)
		if row, ok := rig.Get(t, tb.Routes.Table, rig.RouteKey("t", "a")); !ok || row.Rev.Seq() != rev || row.Stale == nil {
			t.Fatalf("after a second bad value: %+v %v", row, ok)
		}
		rig.SetRoute(t, log, rig.Route("t", "a", "2"))
		log.Remove(rig.RouteKey("t", "b").String())
		rig.SetRoute(t, log, rig.Route("t", "c", "3"))
		tb.CaughtUp(t, log)
		if row, ok := rig.Get(t, tb.Routes.Table, rig.RouteKey("t", "a")); !ok || row.Value.NodeId != "2" || row.Stale != nil {
			t.Fatalf("after a good value: %+v %v", row, ok)
		}
		if rejs := rig.Collect(t, tb.Routes.Rejected(testkit.Context(t))); len(rejs) != 0 {
			t.Fatalf("rejected %v", rejs)
		}
		if st := tb.Fold.Status(); st.RejectedKeys != 0 {
			t.Fatalf("status %+v", st)
		}
		rig.WantRoute(t, tb, "t", "b", "")
		rig.WantRoute(t, tb, "t", "c", "3")
	})
}

// TestRejectionsWithinOneBatch delivers good and bad values of one key together.
func TestRejectionsWithinOneBatch(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log := rig.NewHistoryLog(8)
		key := rig.RouteKey("t", "a").String()
		rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		log.Set(key, "\xff")
		good := rig.SetRoute(t, log, rig.Route("t", "a", "2"))
		log.Set(key, "\xfe")
		rig.SetRoute(t, log, rig.Route("t", "b", "1"))
		log.Set(rig.RouteKey("t", "b").String(), "\xfe")
		log.Remove(rig.RouteKey("t", "b").String())
		dir := t.TempDir()
		// A fold at revision 0 of a log with history resumes over all of it.
		s := rig.OpenStore(t, b, dir)
		tb := rig.Start(t, resumeFromStart{log}, s, rig.StartOptions{})
		tb.CaughtUp(t, log)
		row, ok := rig.Get(t, tb.Routes.Table, rig.RouteKey("t", "a"))
		if !ok || row.Value.NodeId != "2" || row.Rev.Seq() != good || row.Stale == nil || row.Stale.Revision != 4 {
			t.Fatalf("row %+v %v", row, ok)
		}
		rig.WantRoute(t, tb, "t", "b", "")
		if rejs := rig.Collect(t, tb.Routes.Rejected(testkit.Context(t))); len(rejs) != 1 {
			t.Fatalf("rejected %v", rejs)
		}
	})
}

func TestDropRow(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log := rig.NewLog()
		rig.Set(t, log, "dropped.a1", &foldtestv1.Dropped{Id: 1, Text: "x"})
		tb := rig.Start(t, log, rig.OpenStore(t, b, t.TempDir()), rig.StartOptions{})
		tb.Hydrated(t)
		if _, ok := rig.Get(t, tb.Dropped.Table, ft.DroppedKey{ID: 1}); !ok {
			t.Fatal("no row")
		}
		rig.Set(t, log, "dropped.a1", &foldtestv1.Dropped{Id: 2, Text: "x"})
		tb.CaughtUp(t, log)
		if row, ok := rig.Get(t, tb.Dropped.Table, ft.DroppedKey{ID: 1}); ok {
			t.Fatalf("row %+v", row)
		}
		if rejs := rig.Collect(t, tb.Dropped.Rejected(testkit.Context(t))); len(rejs) != 1 || rejs[0].Code != runtime.KeyValueMismatch || rejs[0].Field != "id" {
			t.Fatalf("rejected %v", rejs)
		}
		rig.Set(t, log, "dropped.a1", &foldtestv1.Dropped{Id: 1, Text: "y"})
		tb.CaughtUp(t, log)
		if row, ok := rig.Get(t, tb.Dropped.Table, ft.DroppedKey{ID: 1}); !ok || row.Value.Text != "y" {
			t.Fatalf("row %+v %v", row, ok)
		}
	})
}

func TestHaltStopsBeforeTheUpdate(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		dir, log := t.TempDir(), rig.NewLog()
		rig.Set(t, log, "halted.AB", &foldtestv1.Halted{Id: []byte{0xAB}, Text: "x"})
		tb := rig.Start(t, log, rig.OpenStore(t, b, dir), rig.StartOptions{})
		tb.Hydrated(t)
		bad := log.Set("halted.AB", "\xff")
		testkit.Receive(t, "the fold stops", tb.Fold.Done())
		var he *runtime.HaltError
		var rej *runtime.Rejection
		if err := tb.Fold.Err(); !errors.As(err, &he) || !errors.As(err, &rej) || rej.Revision != bad || rej.Code != runtime.ValueDecode || he.Hint() == "" {
			t.Fatalf("stopped with %v", err)
		}
		if row, ok := rig.Get(t, tb.Halted.Table, ft.HaltedKey{ID: "\xAB"}); !ok || row.Value.Text != "x" {
			t.Fatalf("row %+v %v", row, ok)
		}
		if st := tb.Fold.Status(); st.Applied != 1 || st.State != runtime.StateStopped {
			t.Fatalf("status %+v", st)
		}
		tb.Close(t)
		tb = rig.Start(t, log, rig.OpenStore(t, b, dir), rig.StartOptions{})
		testkit.Receive(t, "the fold stops", tb.Fold.Done())
		if err := tb.Fold.Err(); !errors.As(err, &he) {
			t.Fatalf("stopped again with %v", err)
		}
	})
}

func TestBadKeysAreRejections(t *testing.T) {
	log := rig.NewLog()
	for key, m := range map[string]string{
		"route.t/41.d":    "", // 'A' would be written as it is
		"route.t.d/2e":    "", // lower-case hex
		"session.eu.b42":  "", // an unsigned form for a signed field
		"doc.a.zFF":       "", // not UTF-8, by MATCH
		"session.zFF.pa1": "",
	} {
		log.Set(key, m)
	}
	for _, key := range []string{"route.one", "route.t.d.meta.x", "route.t.d.other", "nothing", "a.b-c.d_e=f/g"} {
		log.Set(key, "x")
	}
	tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{})
	tb.Hydrated(t)
	codes := func(rejs []*runtime.Rejection) string {
		var out []string
		for _, r := range rejs {
			out = append(out, r.Key+" "+r.Code.String())
		}
		return strings.Join(out, ", ")
	}
	if got := codes(rig.Collect(t, tb.Routes.Rejected(testkit.Context(t)))); got != "route.t.d/2e KEY_NOT_CANONICAL, route.t/41.d KEY_NOT_CANONICAL" {
		t.Errorf("routes: %s", got)
	}
	if got := codes(rig.Collect(t, tb.Sessions.Rejected(testkit.Context(t)))); got != "session.eu.b42 KEY_SEGMENT, session.zFF.pa1 KEY_SEGMENT" {
		t.Errorf("sessions: %s", got)
	}
	if got := codes(rig.Collect(t, tb.Docs.Rejected(testkit.Context(t)))); got != "doc.a.zFF KEY_VALUE_MISMATCH" {
		t.Errorf("docs: %s", got)
	}
	st := tb.Fold.Status()
	if st.Unmatched["route"] != 3 || st.Unmatched["nothing"] != 1 || st.Unmatched["a"] != 1 || st.RejectedKeys != 5 || st.State != runtime.StateLive {
		t.Errorf("status %+v", st)
	}
}

func TestValueLimits(t *testing.T) {
	log := rig.NewLog()
	rig.Set(t, log, "doc.a.b", &foldtestv1.Doc{Path: "a/b", Body: strings.Repeat("x", 80)})
	log.Set(rig.RouteKey("", "").String(), "") // a message of defaults has no bytes
	tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{})
	tb.Hydrated(t)
	if rejs := rig.Collect(t, tb.Docs.Rejected(testkit.Context(t))); len(rejs) != 1 || rejs[0].Code != runtime.ValueTooLarge {
		t.Errorf("rejected %v", rejs)
	}
	if row, ok := rig.Get(t, tb.Routes.Table, rig.RouteKey("", "")); !ok || row.Value.NodeId != "" {
		t.Errorf("the empty value: %+v %v", row, ok)
	}
}

func TestAgedOut(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log := rig.NewLog()
		rig.SetRoute(t, log, rig.Route("t", "a", "1"))
		rig.Set(t, log, "session.eu.pa5", &foldtestv1.Session{User: "u"})
		tb := rig.Start(t, log, rig.OpenStore(t, b, t.TempDir()), rig.StartOptions{})
		tb.Hydrated(t)
		log.AgeOut(rig.RouteKey("t", "a").String(), true)
		log.AgeOut("session.eu.pa5", true)
		tb.CaughtUp(t, log)
		rig.WantRoute(t, tb, "t", "a", "1")
		if row, ok := rig.Get(t, tb.Sessions.Table, ft.SessionKey{Region: "eu", ID: 5}); ok {
			t.Errorf("an aged-out session is still there: %+v", row)
		}
	})
}

func TestCount(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		dir, log := t.TempDir(), rig.NewLog()
		for _, d := range []string{"a", "b", "c"} {
			rig.SetRoute(t, log, rig.Route("t", d, "1"))
		}
		tb := rig.Start(t, log, rig.OpenStore(t, b, dir), rig.StartOptions{})
		tb.Hydrated(t)
		count := func(want uint64) {
			t.Helper()
			tb.CaughtUp(t, log)
			n, err := tb.Routes.Count(testkit.Context(t), ft.RouteAll())
			if err != nil || n != want {
				t.Fatalf("count %d (%v), want %d", n, err, want)
			}
			if rows := rig.Collect(t, tb.Routes.List(testkit.Context(t), ft.RouteAll(), runtime.KeysOnly())); uint64(len(rows)) != want {
				t.Fatalf("%d rows listed, want %d", len(rows), want)
			}
		}
		count(3)
		rig.SetRoute(t, log, rig.Route("t", "d", "1"))
		count(4)
		rig.SetRoute(t, log, rig.Route("t", "d", "2"))
		count(4)
		log.Set(rig.RouteKey("t", "d").String(), "\xff") // still served
		count(4)
		log.Set(rig.RouteKey("t", "e").String(), "\xff") // never a row
		count(4)
		log.Remove(rig.RouteKey("t", "d").String())
		log.Remove(rig.RouteKey("t", "e").String())
		log.Remove(rig.RouteKey("t", "nobody").String())
		count(3)
		rig.Set(t, log, "settings", &foldtestv1.Settings{})
		tb.CaughtUp(t, log)
		tb.Close(t)
		rig.SetRoute(t, log, rig.Route("t", "f", "1"))
		log.Remove(rig.RouteKey("t", "a").String())
		rig.SetRoute(t, log, rig.Route("t", "g", "1"))
		tb = rig.Start(t, log, rig.OpenStore(t, b, dir), rig.StartOptions{})
		count(4)
	})
}

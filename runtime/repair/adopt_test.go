package repair

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/protocol"
)

// changeLog replaces the rig's log with one that holds some of the fold's keys.
func changeLog(t *testing.T, g *rig, cause protocol.Cause, n, kept int) {
	t.Helper()
	gap(t, g, n, 0)
	if cause == protocol.CauseRewound {
		g.sim.Rewind(uint64(kept))
		return
	}
	g.sim.Recreate()
	for i := range kept {
		g.sim.Set(fmt.Sprintf("key.%03d", i), "new")
	}
}

func TestAdoptMakesTheFoldWhatTheNewLogLists(t *testing.T) {
	for _, cause := range []protocol.Cause{protocol.CauseReplaced, protocol.CauseRewound} {
		for name, c := range map[string]struct {
			limits    kvtest.Limits
			seen      bool
			evict     uint64
			ageOut    string
			memo      bool
			wantAudit bool
		}{
			"Keeps":        {},
			"Evicts":       {limits: kvtest.Limits{Evicts: true}},
			"Evicted":      {limits: kvtest.Limits{Evicts: true}, evict: 5, memo: true, wantAudit: true},
			"CompleteTTLs": {limits: kvtest.Limits{AllowTTL: true}},
			"MessageTTLs":  {limits: kvtest.Limits{AllowTTL: true}, evict: 2, memo: true, wantAudit: true},
			"AgedOut":      {ageOut: "key.003", memo: true, wantAudit: true},
			"OldMemo":      {seen: true, memo: true},
		} {
			t.Run(cause.String()+name, func(t *testing.T) {
				g := newRig(t, "logstore", kvtest.Options{})
				g.o.AdoptNewLog = true
				changeLog(t, g, cause, 60, 20)
				g.sim.SetLimits(c.limits)
				g.sim.EvictTo(c.evict)
				if c.ageOut != "" {
					g.sim.AgeOut(c.ageOut, true)
				}
				q := g.request(cause)
				q.Cursor.SeenEvicting = c.seen
				q.Known = kv.LogIdentity{CreatedUnixNano: 5, Samples: []kv.Sample{{Revision: 1, UnixNano: 1}}}
				q.Owed = kv.PendingAudit{}.Add(kv.AuditMarkers, 7)
				out, err := g.repair(t, q)
				if err != nil {
					t.Fatal(err)
				}
				info, err := g.sim.Info(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				want := Outcome{Cursor: kv.Cursor{SeenEvicting: c.memo}, Known: kv.LogIdentity{CreatedUnixNano: info.Created.UnixNano()}, Relist: true, Listed: info.Last, Adopted: true}
				if c.wantAudit {
					want.Owed = kv.PendingAudit{}.Add(kv.AuditListing, info.Last)
				}
				if fmt.Sprint(out) != fmt.Sprint(want) {
					t.Errorf("outcome %+v, want %+v", out, want)
				}
				listed := map[string]bool{}
				for k, err := range g.sim.Keys(t.Context(), g.scope) {
					listed[k.Key] = true
					if err != nil {
						t.Fatal(err)
					}
				}
				rows := contents(t, g.store)
				for k := range rows {
					if !listed[k] {
						t.Errorf("%s is still there", k)
					}
				}
				if len(rows) != len(listed) || g.report.Evicted != (c.memo && !c.seen) {
					t.Errorf("%d rows, %d listed, evicted %t", len(rows), len(listed), g.report.Evicted)
				}
				if g.log.lists != 2 { // 40 keys of 60 go: the brake is tried
					t.Errorf("%d listings", g.log.lists)
				}
			})
		}
	}
}

// TestAdoptRemembersAMarkerOfTheFirstListing: retention took a value, and by the second listing nothing shows it any more.
func TestAdoptRemembersAMarkerOfTheFirstListing(t *testing.T) {
	g := newRig(t, "logstore", kvtest.Options{})
	g.o.AdoptNewLog = true
	changeLog(t, g, protocol.CauseReplaced, 60, 20)
	g.sim.AgeOut("key.003", true)
	g.sim.Inject(kvtest.Fault{At: kvtest.PointList, Skip: 1, Do: func(l *kvtest.Log) { l.Set("key.003", "again") }})
	out, err := g.repair(t, g.request(protocol.CauseReplaced))
	if err != nil || g.log.lists != 2 {
		t.Fatalf("%d listings: %v", g.log.lists, err)
	}
	if want := (kv.PendingAudit{}).Add(kv.AuditListing, head(t, g.sim)); !out.Cursor.SeenEvicting || !g.report.Evicted || out.Owed != want {
		t.Errorf("outcome %+v, evicted %t", out, g.report.Evicted)
	}
}

func TestAdoptUsesNoBadListing(t *testing.T) {
	for name, f := range listingFaults {
		t.Run(name, func(t *testing.T) {
			g := newRig(t, "logstore", kvtest.Options{})
			g.o.AdoptNewLog = true
			changeLog(t, g, protocol.CauseReplaced, 30, 25)
			before := contents(t, g.store)
			f.bend(g.log, g.sim)
			_, err := g.repair(t, g.request(protocol.CauseReplaced))
			wantFault(t, err, f.want)
			g.wantUntouched(t, before)
		})
	}
}

func TestAdoptIsNotDoneUnasked(t *testing.T) {
	g := newRig(t, "logstore", kvtest.Options{})
	changeLog(t, g, protocol.CauseReplaced, 10, 5)
	before := contents(t, g.store)
	if _, err := g.repair(t, g.request(protocol.CauseReplaced)); err == nil {
		t.Error("no error")
	}
	g.wantUntouched(t, before)
	if g.log.lists != 0 {
		t.Errorf("%d listings", g.log.lists)
	}
}

// createdOf returns the log's creation time.
func createdOf(t *testing.T, g *rig) int64 {
	t.Helper()
	info, err := g.sim.Info(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	return created(info)
}

// TestExpiredOnAnotherLog: the cursor has expired, and before the repair starts the bucket is re-created or loses its end. Its
// listing deletes nothing, unless the new log is to be adopted.
func TestExpiredOnAnotherLog(t *testing.T) {
	for cause, kept := range map[protocol.Cause]int{protocol.CauseReplaced: 0, protocol.CauseRewound: 20} {
		t.Run(cause.String(), func(t *testing.T) {
			g := newRig(t, "logstore", kvtest.Options{})
			was := createdOf(t, g)
			changeLog(t, g, cause, 60, kept)
			before := contents(t, g.store)
			q := g.request(protocol.CauseExpired)
			q.Known = kv.LogIdentity{CreatedUnixNano: was}
			q.Err = kv.ErrCursorExpired
			_, err := g.repair(t, q)
			want := kv.ErrLogReplaced
			if cause == protocol.CauseRewound {
				want = kv.ErrLogRewound
			}
			if !errors.Is(err, ErrRefused) || !errors.Is(err, want) {
				t.Errorf("repair: %v", err)
			}
			g.wantUntouched(t, before)
			g.o.AdoptNewLog = true
			out, err := g.repair(t, q)
			if err != nil || out.Known.CreatedUnixNano != createdOf(t, g) || !out.Relist {
				t.Errorf("adopt: %+v, %v", out, err)
			}
		})
	}
}

// TestNoCursorOnAnotherLog: a crash during an adoption leaves a fold with a recorded log, rows and no cursor. It is not re-listed
// from a newer bucket, unless that is to be adopted.
func TestNoCursorOnAnotherLog(t *testing.T) {
	g := newRig(t, "logstore", kvtest.Options{})
	changeLog(t, g, protocol.CauseReplaced, 60, 20)
	before := contents(t, g.store)
	q := g.request(protocol.CauseNoCursor)
	q.Cursor, q.Known = kv.Cursor{}, kv.LogIdentity{CreatedUnixNano: 5}
	_, err := g.repair(t, q)
	if !errors.Is(err, ErrRefused) || !errors.Is(err, kv.ErrLogReplaced) {
		t.Errorf("repair: %v", err)
	}
	wantRows(t, contents(t, g.store), before)
	g.o.AdoptNewLog = true
	out, err := g.repair(t, q)
	if err != nil || out.Known.CreatedUnixNano == 5 || !out.Relist {
		t.Errorf("adopt: %+v, %v", out, err)
	}
}

func TestFailedFirstStartIsNotCalledARepair(t *testing.T) {
	for cause, want := range map[protocol.Cause]string{
		protocol.CauseNoCursor: "start without a cursor: read the bucket's settings: ",
		protocol.CauseExpired:  "repair (cursor expired): read the bucket's settings: ",
	} {
		g := newRig(t, "logstore", kvtest.Options{})
		g.sim.Inject(kvtest.Fault{At: kvtest.PointInfo, Fail: true})
		if _, err := g.repair(t, g.request(cause)); !errors.Is(err, kvtest.ErrInjected) || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got %v, want the prefix %q", err, want)
		}
	}
}

func TestWholeHoldsUntilALimitMayHaveEvictedARow(t *testing.T) {
	whole := Whole{First: 5, Until: 100}
	byAge, bySize := kv.Retention{MaxAge: time.Hour}, kv.Retention{EvictsByLimit: true}
	for name, c := range map[string]struct {
		whole Whole
		log   kv.LogInfo
		want  bool
	}{
		"no promise":            {Whole{}, kv.LogInfo{}, false},
		"markers have aged out": {whole, kv.LogInfo{Retention: byAge, First: 9, ServerTime: time.Unix(0, 99)}, true},
		"too late":              {whole, kv.LogInfo{Retention: byAge, First: 5, ServerTime: time.Unix(0, 100)}, false},
		"no clock":              {whole, kv.LogInfo{Retention: byAge, First: 5}, false},
		"room left":             {whole, kv.LogInfo{Retention: bySize, First: 5, ServerTime: time.Unix(0, 200)}, true},
		"may be full":           {whole, kv.LogInfo{Retention: bySize, First: 6}, false},
	} {
		if got := c.whole.Holds(c.log); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}

func TestAdoptKeepsTheEvictedRowsThatThePermitNames(t *testing.T) {
	g := newRig(t, "logstore", kvtest.Options{})
	changeLog(t, g, protocol.CauseRewound, 7, 6)
	g.sim.SetLimits(kvtest.Limits{Evicts: true})
	g.sim.EvictTo(5)
	info := testkit.Value(g.sim.Info(t.Context()))

	q := g.request(protocol.CauseRewound)
	q.Tables.OfSession = func(key string) bool { return key == "key.000" }
	q.Tables.Kind = func(key string) protocol.RowKind {
		return map[string]protocol.RowKind{"key.001": protocol.RowMirrored}[key]
	}
	permit := Permit{FromLog: q.Known.CreatedUnixNano, FromRevision: q.Cursor.Revision(), KeptTo: info.First - 1}
	permit.ToLog, permit.ToRevision = info.Created.UnixNano(), info.Last
	testkit.Must(t, permit.Write(g.store.Info().Path))

	for _, run := range []string{"first", "after an interruption"} {
		g.folder.taken = nil
		out, err := g.repair(t, q)
		var got []string
		for _, c := range g.folder.taken {
			got = append(got, fmt.Sprint(c.Key, c.Op, c.Note))
		}
		want := []string{
			fmt.Sprint("key.000", kv.OpDelete, NoNote), fmt.Sprint("key.001", kv.OpAgedOut, NoNote),
			fmt.Sprint("key.002", kv.OpAgedOut, NoteUnconfirmed), fmt.Sprint("key.003", kv.OpAgedOut, NoteUnconfirmed),
			fmt.Sprint("key.006", kv.OpDelete, NoNote),
		}
		if run != "first" {
			want = want[1:4] // the rig's store ignores an age-out
		}
		if err != nil || !slices.Equal(got, want) || out.Permit != permit {
			t.Fatalf("%s: got the changes %q, %+v and %v, want %q and the permit", run, got, out, err, want)
		}
		q.Cause, q.Cursor, q.Known, q.Owed = protocol.CauseNoCursor, out.Cursor, out.Known, out.Owed
	}
}

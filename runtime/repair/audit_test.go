package repair

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/protocol"
)

// audit audits the rig's fold, which follows its log only when it is waited for.
func (g *rig) audit(t *testing.T, q AuditRequest) (AuditOutcome, error) {
	t.Helper()
	return g.repairer(g.store).Audit(testkit.Context(t), q, &g.report)
}

// auditRequest returns a request for the audit that has been pending since the fold resumed at its cursor.
func (g *rig) auditRequest(t *testing.T) AuditRequest {
	return AuditRequest{
		Cursor:      g.store.Cursor(),
		Owed:        kv.PendingAudit{}.Add(kv.AuditMarkers, g.store.Cursor().Revision()),
		WaitApplied: func(_ context.Context, rev uint64) error { follow(t, g.store, g.sim, rev); return nil },
	}
}

func auditRequest(t *testing.T, out AuditOutcome, err error, plan protocol.AuditPlan, before uint64) {
	t.Helper()
	if want := (AuditOutcome{Plan: plan, Before: before}); err != nil || out != want {
		t.Errorf("outcome %+v, err %v, want %+v", out, err, want)
	}
}

func TestAuditDeletesWhatVanishedMarkersLeft(t *testing.T) {
	eachStore(t, func(t *testing.T, backend string) {
		g := newRig(t, backend, kvtest.Options{})
		want := gap(t, g, 30, 3)
		g.sim.Set("key.001", "again")
		g.sim.Set("new", "v")
		g.sim.Remove("key.005") // its marker is there
		at := head(t, g.sim)
		q := g.auditRequest(t)
		out, err := g.audit(t, q)
		auditRequest(t, out, err, protocol.AuditList, at)
		delete(want, "key.000")
		delete(want, "key.002")
		delete(want, "key.005")
		want["key.001"], want["new"] = "34=again", "35=v"
		wantRows(t, contents(t, g.store), want)
		r := &g.report
		if r.Deleted != 2 || r.Cause != "audit of markers up to revision 30" || r.Plan != "audit: list" || r.Rows != 30 || r.Listed != 29 {
			t.Errorf("report %+v", r)
		}
		for _, c := range g.folder.taken {
			if c.Op != kv.OpDelete || c.Reason != kv.ReasonRepair || c.Expect.IsUnknown() || !c.Version.IsUnknown() {
				t.Errorf("change %+v", c)
			}
		}
	})
}

func TestAuditPlans(t *testing.T) {
	for name, c := range map[string]struct {
		bend func(g *rig, q *AuditRequest)
		plan protocol.AuditPlan
	}{
		"NoAuditPending": {func(_ *rig, q *AuditRequest) { q.Owed = kv.PendingAudit{} }, protocol.AuditNone},
		"Evicted": {func(g *rig, _ *AuditRequest) {
			g.sim.SetLimits(kvtest.Limits{Evicts: true})
			g.sim.EvictTo(10)
		}, protocol.AuditUnproven},
		"Memo": {func(_ *rig, q *AuditRequest) { q.Cursor.SeenEvicting = true }, protocol.AuditUnproven},
		"Unknown": {func(g *rig, _ *AuditRequest) {
			g.log.info = func(_ int, i kv.LogInfo) (kv.LogInfo, error) { i.Retention.Unknown = true; return i, nil }
		}, protocol.AuditUnproven},
		"EvictsMeanwhile": {func(g *rig, _ *AuditRequest) {
			g.sim.Inject(kvtest.Fault{At: kvtest.PointList, Do: func(l *kvtest.Log) {
				l.SetLimits(kvtest.Limits{Evicts: true})
				l.EvictTo(10)
			}})
		}, protocol.AuditUnproven},
		"AgedOutInside": {func(g *rig, _ *AuditRequest) { g.sim.AgeOut("key.029", true) }, protocol.AuditUnproven},
	} {
		t.Run(name, func(t *testing.T) {
			g := newRig(t, "logstore", kvtest.Options{})
			before := gap(t, g, 30, 3)
			q := g.auditRequest(t)
			c.bend(g, &q)
			out, err := g.audit(t, q)
			auditRequest(t, out, err, c.plan, 0)
			g.wantUntouched(t, before)
			if known := !strings.Contains(name, "Meanwhile") && !strings.Contains(name, "Inside"); known && g.log.lists > 0 {
				t.Error("the bucket was listed for nothing")
			}
			if g.report.Plan != "audit: "+c.plan.String() {
				t.Errorf("the report's plan is %q", g.report.Plan)
			}
		})
	}
}

// TestAuditLeavesAKeyThatComesBack: a key is written again between the listing that lacks it and its delete.
func TestAuditLeavesAKeyThatComesBack(t *testing.T) {
	for _, when := range []string{"AfterTheListing", "BeforeTheDelete"} {
		t.Run(when, func(t *testing.T) {
			g := newRig(t, "logstore", kvtest.Options{})
			gap(t, g, 30, 2)
			back := func() {
				g.sim.Set("key.000", "back")
				follow(t, g.store, g.sim, head(t, g.sim))
			}
			q := g.auditRequest(t)
			if when == "AfterTheListing" {
				wait := q.WaitApplied
				q.WaitApplied = func(ctx context.Context, rev uint64) error { back(); return wait(ctx, rev) }
			} else {
				g.folder.before = func(int, []Change) error { back(); return nil }
			}
			at := head(t, g.sim)
			out, err := g.audit(t, q)
			auditRequest(t, out, err, protocol.AuditList, at)
			wantRows(t, contents(t, g.store), truth(g.sim, g.scope, head(t, g.sim)))
			if skipped := g.folder.skipped == 1; skipped != (when == "BeforeTheDelete") {
				t.Errorf("%d skipped", g.folder.skipped)
			}
		})
	}
}

// TestAuditSuspects: the bucket lists a value that the fold does not have.
func TestAuditSuspects(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile   func(l *kvtest.Log) // after the listing, and before the fold is read
		contradicts bool
	}{
		"Deleted":           {func(l *kvtest.Log) { l.Remove("lost") }, false},
		"DeletedNoMarker":   {func(l *kvtest.Log) { l.Remove("lost"); l.PurgeMarkers() }, false},
		"Written":           {func(l *kvtest.Log) { l.Remove("lost"); l.Set("lost", "later") }, false},
		"MissedByTheFold":   {func(*kvtest.Log) {}, true},
		"OthersWereWritten": {func(l *kvtest.Log) { l.Set("other", "v") }, true},
	} {
		t.Run(name, func(t *testing.T) {
			g := newRig(t, "logstore", kvtest.Options{})
			gap(t, g, 30, 2)
			g.sim.Set("lost", "v")
			at := head(t, g.sim)
			apply(t, g.store, kv.CursorAt(at)) // it has applied everything, and lacks this key
			before := contents(t, g.store)
			q := g.auditRequest(t)
			q.WaitApplied = func(context.Context, uint64) error { c.meanwhile(g.sim); return nil }
			out, err := g.audit(t, q)
			if !c.contradicts {
				auditRequest(t, out, err, protocol.AuditList, at)
				delete(before, "key.000")
				delete(before, "key.001")
				wantRows(t, contents(t, g.store), before)
				return
			}
			wantRewound(t, err, "lost", fmt.Sprint(at))
			g.wantUntouched(t, before)
		})
	}
}

func wantRewound(t *testing.T, err error, texts ...string) {
	t.Helper()
	var changed *kv.LogChangedError
	if !errors.As(err, &changed) || !errors.Is(err, kv.ErrLogRewound) || changed.Replaced || errors.Is(err, ErrRefused) {
		t.Fatalf("got %v", err)
	}
	for _, s := range texts {
		if !strings.Contains(err.Error(), s) {
			t.Errorf("%q does not name %q", err, s)
		}
	}
}

// TestAuditFindsARewoundLog: the log lost its end and has grown as long as it was, with other messages.
func TestAuditFindsARewoundLog(t *testing.T) {
	g := newRig(t, "logstore", kvtest.Options{})
	for i := range 20 {
		g.sim.Set(fmt.Sprintf("key.%03d", i), "v")
	}
	fill(t, g.store, g.sim, g.scope, 20)
	g.sim.Rewind(10)
	for i := range 10 {
		g.sim.Set(fmt.Sprintf("key.%03d", i), "other")
	}
	before := contents(t, g.store)
	_, err := g.audit(t, g.auditRequest(t))
	wantRewound(t, err, "key.000", "revision 1:", "revision 11")
	g.wantUntouched(t, before)
	if g.report.Error == "" {
		t.Error("the report has no error")
	}
}

// TestAuditFindsARevisionThatWasWrittenTwice: each key has the same revision as in the fold, but another message.
func TestAuditFindsARevisionThatWasWrittenTwice(t *testing.T) {
	for _, runBytes := range []int{0, 512} { // in memory, and through a file
		g := newRig(t, "logstore", kvtest.Options{})
		g.o.RunBytes = runBytes
		for i := range 20 {
			g.sim.Set(fmt.Sprintf("key.%03d", i), "v")
		}
		fill(t, g.store, g.sim, g.scope, 20)
		g.sim.Rewind(10)
		for i := range 10 {
			g.sim.Set(fmt.Sprintf("key.%03d", 10+i), "other")
		}
		before := contents(t, g.store)
		_, err := g.audit(t, g.auditRequest(t))
		wantRewound(t, err, "key.010", "revision 11")
		g.wantUntouched(t, before)
	}
}

// TestAuditContradiction: the fold has a later value of a key than the log, although the log has grown past it.
func TestAuditContradiction(t *testing.T) {
	g := newRig(t, "logstore", kvtest.Options{History: 2})
	g.sim.Set("back", "one")
	rev := g.sim.Set("back", "two")
	g.sim.Set("other", "v")
	fill(t, g.store, g.sim, g.scope, 3)
	g.sim.RemoveMessage(rev)
	before := contents(t, g.store)
	_, err := g.audit(t, g.auditRequest(t))
	wantRewound(t, err, "back", "revision 2 ", "revision 1,")
	g.wantUntouched(t, before)
}

func TestAuditOfAnotherLog(t *testing.T) {
	t.Run("Replaced", func(t *testing.T) {
		g := newRig(t, "logstore", kvtest.Options{})
		before := gap(t, g, 10, 2)
		info, err := g.sim.Info(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		g.sim.Recreate()
		for i := range 20 {
			g.sim.Set(fmt.Sprint("other.", i), "v")
		}
		q := g.auditRequest(t)
		q.Known.CreatedUnixNano = info.Created.UnixNano()
		if _, err := g.audit(t, q); !errors.Is(err, kv.ErrLogReplaced) || !strings.Contains(err.Error(), info.Created.UTC().Format(time.RFC3339Nano)) {
			t.Errorf("got %v", err)
		}
		g.wantUntouched(t, before)
	})
	t.Run("EndsBeforeTheCursor", func(t *testing.T) {
		g := newRig(t, "logstore", kvtest.Options{})
		before := gap(t, g, 10, 0)
		g.sim.Rewind(9)
		_, err := g.audit(t, g.auditRequest(t))
		wantRewound(t, err)
		g.wantUntouched(t, before)
	})
}

func TestAuditUsesNoBadListing(t *testing.T) {
	for name, f := range listingFaults {
		t.Run(name, func(t *testing.T) {
			g := newRig(t, "logstore", kvtest.Options{})
			before := gap(t, g, 30, 5)
			q := g.auditRequest(t)
			f.bend(g.log, g.sim)
			_, err := g.audit(t, q)
			wantFault(t, err, f.want)
			if errors.Is(err, kv.ErrLogRewound) {
				t.Errorf("a bad listing is no contradiction: %v", err)
			}
			for k := range before {
				if _, ok := contents(t, g.store)[k]; !ok {
					t.Errorf("%s was deleted", k)
				}
			}
		})
	}
}

func TestAuditBrake(t *testing.T) {
	g := newRig(t, "logstore", kvtest.Options{})
	want := gap(t, g, 60, 3)
	for i := range 3 {
		delete(want, fmt.Sprintf("key.%03d", i))
	}
	g.log.info = func(_ int, i kv.LogInfo) (kv.LogInfo, error) { i.Subjects = 0; return i, nil }
	g.log.list = func(call int, k iter.Seq2[kv.KeyVersion, error]) iter.Seq2[kv.KeyVersion, error] {
		if call == 1 {
			return without(k, even, nil)
		}
		return k
	}
	at := head(t, g.sim)
	out, err := g.audit(t, g.auditRequest(t))
	auditRequest(t, out, err, protocol.AuditList, at)
	wantRows(t, contents(t, g.store), want)
	if g.log.lists != 2 {
		t.Errorf("%d listings", g.log.lists)
	}
}

func TestAuditErrors(t *testing.T) {
	suspect := func(g *rig) {
		rev := g.sim.Set("lost", "v")
		apply(t, g.store, kv.CursorAt(rev))
	}
	for name, bend := range map[string]func(g *rig, q *AuditRequest){
		"NoInfo": func(g *rig, _ *AuditRequest) { g.sim.Inject(kvtest.Fault{At: kvtest.PointInfo, Err: errBroken}) },
		"NotApplied": func(_ *rig, q *AuditRequest) {
			q.WaitApplied = func(context.Context, uint64) error { return errBroken }
		},
		"SuspectNotRead": func(g *rig, _ *AuditRequest) {
			suspect(g)
			g.log.entry = func(string) error { return errBroken }
		},
		"Folder": func(g *rig, _ *AuditRequest) { g.folder.before = func(int, []Change) error { return errBroken } },
	} {
		t.Run(name, func(t *testing.T) {
			g := newRig(t, "logstore", kvtest.Options{})
			gap(t, g, 30, 5)
			q := g.auditRequest(t)
			bend(g, &q)
			before := contents(t, g.store)
			if out, err := g.audit(t, q); !errors.Is(err, errBroken) || out != (AuditOutcome{}) {
				t.Errorf("outcome %+v, err %v", out, err)
			}
			got := contents(t, g.store)
			for k, v := range before {
				if got[k] != v {
					t.Errorf("%s is %q, was %q", k, got[k], v)
				}
			}
		})
	}
	for _, at := range []string{"snapshot", "iter", "next", "value", "record", "close"} {
		t.Run(at, func(t *testing.T) {
			g := newRig(t, "logstore", kvtest.Options{})
			gap(t, g, 30, 5)
			if _, err := g.repairer(brokenFold{g.store, at}).Audit(testkit.Context(t), g.auditRequest(t), &g.report); err == nil || g.folder.calls > 0 {
				t.Errorf("%d calls of the folder, err %v", g.folder.calls, err)
			}
		})
	}
}

// TestAuditWaitsForTheListingsEnd: the fold is read when it has applied all that was there when the listing was over.
func TestAuditWaitsForTheListingsEnd(t *testing.T) {
	g := newRig(t, "logstore", kvtest.Options{})
	gap(t, g, 30, 2)
	g.sim.Inject(kvtest.Fault{At: kvtest.PointList, Do: func(l *kvtest.Log) { l.Set("meanwhile", "v") }})
	q, waited := g.auditRequest(t), uint64(0)
	wait := q.WaitApplied
	q.WaitApplied = func(ctx context.Context, rev uint64) error { waited = rev; return wait(ctx, rev) }
	if _, err := g.audit(t, q); err != nil || waited != head(t, g.sim) {
		t.Errorf("it waited for revision %d of %d: %v", waited, head(t, g.sim), err)
	}
}

func TestAuditSkipsTheUnlistedRowsThatAreKept(t *testing.T) {
	eachStore(t, func(t *testing.T, backend string) {
		g := newRig(t, backend, kvtest.Options{Limits: kvtest.Limits{Evicts: true}})
		for _, table := range []string{"a", "token", "z"} {
			for i := range 100 {
				g.sim.Set(fmt.Sprintf("%s.%02d", table, i), "v")
			}
		}
		g.sim.Set("a.50", "listed")
		g.sim.Set("token.50", "listed")
		g.sim.Set("z.50", "listed")
		follow(t, g.store, g.sim, head(t, g.sim))
		g.sim.EvictTo(301)
		q := g.auditRequest(t)
		q.Tables.Transient = testkit.Value(kv.Prefixes("token."))
		q.Tables.Kind = func(key string) protocol.RowKind {
			if strings.HasPrefix(key, "token.") {
				return protocol.RowMirrored
			}
			return protocol.RowKept
		}
		_, err := g.audit(t, q)
		if r := &g.report; err != nil || r.Rows != 102 || r.Deleted != 99 {
			t.Errorf("the audit returns %v, has read %d rows and removed %d; want 102 and 99", err, r.Rows, r.Deleted)
		}
		for _, c := range g.folder.taken {
			if !strings.HasPrefix(c.Key, "token.") || c.Key == "token.50" {
				t.Errorf("the audit removes %s", c.Key)
			}
		}
	})
}

package schemas

import (
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// TestEvolveRegistersLater: rows that were stored without their table are judged when it comes, and again whenever the
// bucket was folded without it.
func TestEvolveRegistersLater(t *testing.T) {
	v := rig.ItemVersions(t)
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, dir := rig.NewLog(), t.TempDir()
		log.Set("item.a", rig.ItemProto("a", 1, "good", 0))
		log.Set("item.b", "\xff\xff")
		l := rig.BeginRun(t, b, dir, log, nil, rig.RunOptions{})
		l.CaughtUp()
		if l.Record() != "" || l.Fold.Status().RejectedKeys != 0 {
			t.Errorf("record %q", l.Record())
		}
		l.End()
		l = rig.BeginRun(t, b, dir, log, v["index"], rig.RunOptions{})
		if rows := l.Rows(); len(rows) != 1 || rows["a"] != "a good@1" || l.Fold.Status().RejectedKeys != 1 {
			t.Errorf("rows %v", rows)
		}
		l.CaughtUp()
		l.SameAsFresh(b)
		l.End()

		for range 2 {
			l = rig.BeginRun(t, b, dir, log, nil, rig.RunOptions{})
			log.Set("item.c", "\xfe")
			log.Set("item.b", rig.ItemProto("b", 1, "good", 0))
			log.Set("item.a", rig.ItemProto("x", 1, "of another", 0))
			l.CaughtUp()
			if want := schema.Again(v["index"].Table.Record(), schema.AgainUnregistered); l.Record() != want {
				t.Errorf("record\n%s", l.Record())
			}
			l.End()
		}
		l = rig.BeginRun(t, b, dir, log, v["index"], rig.RunOptions{})
		if rows := l.Rows(); len(rows) != 1 || !strings.HasPrefix(rows["b"], "b good") || l.Fold.Status().RejectedKeys != 2 {
			t.Errorf("rows %v", rows)
		}
		l.CaughtUp()
		l.SameAsFresh(b)
		l.End()
		refusedAt(t, b, dir, log, v["pattern"], "- key: item.{id}", "+ key: item.{text}")
	})
}

// A table that begins to drop rows loses those that aged out earlier. One that begins to keep them may lack some.
func TestEvolveAgedOut(t *testing.T) {
	v := rig.ItemVersions(t)
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		for i, c := range []struct {
			before, after *rig.ItemSchema
			evicts        bool
			rows          int
			wantAudit     kv.AuditReason
		}{
			{v["plain"], v["mirror"], false, 2, 0}, {v["plain"], v["mirror"], true, 1, 0}, {nil, v["mirror"], true, 1, 0},
			{v["mirror"], v["plain"], false, 2, 0}, {v["mirror"], v["plain"], true, 1, kv.AuditListing},
		} {
			log, dir := rig.NewLog(), t.TempDir()
			log.Set("item.a", rig.ItemProto("a", 1, "good", 0))
			log.Set("item.b", rig.ItemProto("b", 1, "good", 0))
			l := rig.BeginRun(t, b, dir, log, c.before, rig.RunOptions{})
			l.CaughtUp()
			if c.evicts {
				log.AgeOut("item.a", true)
			}
			l.CaughtUp()
			l.End()
			l = rig.BeginRun(t, b, dir, log, c.after, rig.RunOptions{})
			if err := l.Fold.WaitHydrated(testkit.Context(t)); err != nil {
				t.Fatal(err)
			}
			pendingAudit, err := store.PendingAuditOf(l.Store)
			if err != nil || pendingAudit.Why&kv.AuditListing != c.wantAudit || len(l.Rows()) != c.rows {
				t.Errorf("case %d: rows %v, pending audit %v (%v); want %d and %v", i, l.Rows(), pendingAudit, err, c.rows, c.wantAudit)
			}
			l.End()
		}
	})
}

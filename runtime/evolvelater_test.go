package fold_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/schema"
	"github.com/typedfold/fold/runtime/store"
)

// TestEvolveRegistersLater: rows that were stored without their table are judged when it comes, and again whenever the
// bucket was folded without it.
func TestEvolveRegistersLater(t *testing.T) {
	v := versions(t)
	eachBackend(t, func(t *testing.T, b backend) {
		log, dir := newLog(), t.TempDir()
		log.Set("item.a", itemProto("a", 1, "good", 0))
		log.Set("item.b", "\xff\xff")
		l := begin(t, b, dir, log, nil, runOptions{})
		l.caughtUp()
		if l.record() != "" || l.f.Status().RejectedKeys != 0 {
			t.Errorf("record %q", l.record())
		}
		l.end()
		l = begin(t, b, dir, log, v["index"], runOptions{})
		if rows := l.rows(); len(rows) != 1 || rows["a"] != "a good@1" || l.f.Status().RejectedKeys != 1 {
			t.Errorf("rows %v", rows)
		}
		l.caughtUp()
		l.sameAsFresh(b)
		l.end()

		for range 2 {
			l = begin(t, b, dir, log, nil, runOptions{})
			log.Set("item.c", "\xfe")
			log.Set("item.b", itemProto("b", 1, "good", 0))
			log.Set("item.a", itemProto("x", 1, "of another", 0))
			l.caughtUp()
			if want := schema.Again(v["index"].table.Record(), schema.AgainUnregistered); l.record() != want {
				t.Errorf("record\n%s", l.record())
			}
			l.end()
		}
		l = begin(t, b, dir, log, v["index"], runOptions{})
		if rows := l.rows(); len(rows) != 1 || !strings.HasPrefix(rows["b"], "b good") || l.f.Status().RejectedKeys != 2 {
			t.Errorf("rows %v", rows)
		}
		l.caughtUp()
		l.sameAsFresh(b)
		l.end()
		refusedAt(t, b, dir, log, v["pattern"], "- key: item.{id}", "+ key: item.{text}")
	})
}

// A table that begins to drop rows loses those that aged out earlier. One that begins to keep them may lack some.
func TestEvolveAgedOut(t *testing.T) {
	v := versions(t)
	eachBackend(t, func(t *testing.T, b backend) {
		for i, c := range []struct {
			before, after *itemSchema
			evicts        bool
			rows          int
			wantAudit     kv.AuditReason
		}{
			{v["plain"], v["mirror"], false, 2, 0}, {v["plain"], v["mirror"], true, 1, 0}, {nil, v["mirror"], true, 1, 0},
			{v["mirror"], v["plain"], false, 2, 0}, {v["mirror"], v["plain"], true, 1, kv.AuditListing},
		} {
			log, dir := newLog(), t.TempDir()
			log.Set("item.a", itemProto("a", 1, "good", 0))
			log.Set("item.b", itemProto("b", 1, "good", 0))
			l := begin(t, b, dir, log, c.before, runOptions{})
			l.caughtUp()
			if c.evicts {
				log.AgeOut("item.a", true)
			}
			l.caughtUp()
			l.end()
			l = begin(t, b, dir, log, c.after, runOptions{})
			if err := l.f.WaitHydrated(testkit.Context(t)); err != nil {
				t.Fatal(err)
			}
			pendingAudit, err := store.PendingAuditOf(l.store)
			if err != nil || pendingAudit.Why&kv.AuditListing != c.wantAudit || len(l.rows()) != c.rows {
				t.Errorf("case %d: rows %v, pending audit %v (%v); want %d and %v", i, l.rows(), pendingAudit, err, c.rows, c.wantAudit)
			}
			l.end()
		}
	})
}

var errInjected = errors.New("injected")

// TestEvolveCutAtEveryApply cuts a refold at each of its applies, before and after the store has it, and starts again
// with the new schema, the old one and a third.
func TestEvolveCutAtEveryApply(t *testing.T) {
	testkit.Long(t)
	v := versions(t)
	old, next, third := v["index"], v["validindex"], v["both"]
	fill := func(log *kvtest.Log) {
		for i := range 12 {
			id := fmt.Sprint("k", i)
			text := []string{"good", "bad"}[i%2]
			log.Set("item."+id, itemProto(id, uint32(i%3), text, 0))
			if i%4 >= 2 { // its newest value is rejected by all
				log.Set("item."+id, "\xff")
			}
		}
	}
	eachBackend(t, func(t *testing.T, b backend) {
		applies := 0
		for cut := 0; cut == 0 || cut <= applies; cut++ {
			for _, committed := range []bool{false, true} {
				for _, then := range []*itemSchema{next, old, third} {
					log, dir := newHistoryLog(2), t.TempDir()
					l := begin(t, b, dir, log, old, runOptions{})
					if err := l.f.WaitHydrated(testkit.Context(t)); err != nil { // while the log is empty: what comes later is given in full
						t.Fatal(err)
					}
					fill(log)
					l.caughtUp()
					l.rows()
					l.end()
					var under store.Store
					count := 0
					l, err := tryRun(t, b, dir, log, next, runOptions{rows: 2, apply: func(n int, batch *store.Batch, c kv.Cursor) error {
						count = n
						if n != cut {
							return nil
						}
						if committed {
							if err := under.Apply(context.Background(), batch, c); err != nil {
								t.Error(err)
							}
						}
						return errInjected
					}, under: &under})
					switch {
					case cut == 0 && err == nil:
						if applies == 0 {
							applies = count // of the refold and the index that is built after it
						}
						l.end()
					case !errors.Is(err, errInjected):
						t.Fatalf("cut at %d: %v", cut, err)
					}
					l = begin(t, b, dir, log, then, runOptions{rows: 3})
					for id, row := range l.rows() {
						if strings.Contains(row, "stale") && then == next && strings.Contains(row, "bad") {
							t.Errorf("cut at %d: row %s is %s", cut, id, row)
						}
					}
					l.caughtUp()
					l.sameAsFresh(b)
					if l.record() != then.table.Record() {
						t.Errorf("cut at %d: record\n%s", cut, l.record())
					}
					l.end()
				}
			}
		}
		if applies < 5 {
			t.Errorf("a refold of 12 rows, 2 at a time, has %d applies", applies)
		}
	})
}

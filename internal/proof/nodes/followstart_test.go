package nodes

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/row/migrate"
	"github.com/typedfold/fold/internal/testkit"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// The sleeps in this file are in synctest bubbles.

// diedInStart leaves the record of n processes in a row that have died during Open.
func (w *itemWorld) diedInStart(n int) {
	record := fmt.Appendf(nil, "died %d, in start %d, closed 0\n", n, n)
	testkit.Must(w.t, os.WriteFile(filepath.Join(w.dir, "starting"), record, 0o600))
}

// followFatally is follow for a function that would end the process on the stamp "fatal". It sets died instead.
func (w *itemWorld) followFatally(died *atomic.Bool) fold.Option {
	w.hooked, w.calls = map[string]string{}, nil
	return fold.Follow(func(ctx context.Context, c fold.Changes) error {
		events := fold.Events(c, lifev1fold.ItemDesc)
		if slices.ContainsFunc(events, func(e lifev1fold.ItemEvent) bool { return e.New.GetStamp() == "fatal" }) {
			died.Store(true)
		}
		return w.apply(ctx, events)
	}, lifev1fold.ItemDesc)
}

func TestFollowGetsNoReplacedRowAfterDeathsInOpen(t *testing.T) {
	for name, correct := range corrections {
		t.Run(name, func(t *testing.T) {
			inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
				rev := w.put("x", "fatal")
				w.putMany("row", 80, "old")
				w.store()
				want := correct(w, rev)
				w.diedInStart(3)
				var died atomic.Bool
				db := w.open(w.followFatally(&died))
				time.Sleep(time.Minute)
				w.wantWell(db, want)
				if died.Load() {
					t.Error("the function got the row that ends the process")
				}
			})
		})
	}
}

func TestKilledStartsHideNoLastGoodRow(t *testing.T) {
	for _, rows := range []int{3, 100} { // few newer values are read one by one
		inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
			w.putMany("row", rows, "old")
			for _, id := range []string{"x", "invalid", "deleted"} {
				w.put(id, "old")
			}
			w.store()
			w.putMany("row", rows, "new")
			w.put("x", "refused")
			w.Set("item.g.invalid", "{")
			w.Remove("item.g.deleted")
			w.diedInStart(3)

			var reported []string
			db := w.open(w.follow(), func(c *fold.Config) {
				c.Events.Rejected = func(r *fold.Rejection) { reported = append(reported, r.Key) }
			})
			time.Sleep(time.Minute)
			w.wantWell(db, "old")
			if got := w.served(db); got["invalid"] != "old" || got["row0"] != "new" || len(got) != rows+2 {
				t.Errorf("the table has %v", got)
			}
			testkit.Must(t, db.Close())
			if want := []string{"item.g.x", "item.g.invalid"}; !slices.Equal(reported, want) {
				t.Errorf("reported as rejected: %v, want %v", reported, want)
			}
		})
	}
}

func TestACrashLoopOnALastGoodRowEnds(t *testing.T) {
	for deaths, wantDeath := range map[int]bool{3: true, 6: false} {
		inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
			w.put("a", "good")
			w.put("x", "fatal")
			w.store()
			w.put("x", "refused")
			w.diedInStart(deaths)
			var died atomic.Bool
			db := w.open(w.followFatally(&died))
			time.Sleep(time.Minute)
			if died.Load() != wantDeath {
				t.Fatalf("after %d deaths, the function got the row: %v", deaths, died.Load())
			}
			if !wantDeath {
				w.wantWell(db, "")
			}
		})
	}
}

func TestEventsOfStoredRowsOutlastTheStart(t *testing.T) {
	const rows = 2*migrate.DefaultBatchRows + 5 // the third group takes the memory of the first
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		for i := range rows {
			w.put(fmt.Sprint(i), fmt.Sprint("of ", i))
		}
		w.store()
		var kept [][]lifev1fold.ItemEvent
		var first fold.Changes
		db := w.open(fold.Resident(lifev1fold.ItemDesc), fold.Follow(func(_ context.Context, c fold.Changes) error {
			if kept = append(kept, fold.Events(c, lifev1fold.ItemDesc)); len(kept) == 1 {
				first = c
			}
			return nil
		}, lifev1fold.ItemDesc))
		seen := map[string]bool{}
		for _, e := range slices.Concat(kept...) {
			seen[e.Key.ID] = true
			row, _ := db.Tables.Item.Peek(e.Key)
			if _, had, err := e.Old(); had || err != nil || e.New.GetStamp() != "of "+e.Key.ID || row != e.New {
				t.Fatalf("the event of %v has %v and Peek %v; Old returns %v, %v", e.Key, e.New, row, had, err)
			}
		}
		if len(seen) != rows {
			t.Errorf("the events have %d keys, want %d", len(seen), rows)
		}
		if late := fold.Events(first, lifev1fold.ItemDesc); len(late) > 0 {
			t.Errorf("after its call, Changes has %d events, beginning with %v", len(late), late[0].Key)
		}
	})
}

func TestDeriveDoesNotRunBesideFollowAtAStart(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		w.putMany("row", migrate.DefaultBatchRows+5, "good")
		w.store()
		var derived, followed atomic.Int64
		derive := fold.Derive(lifev1fold.ItemDesc, func(*lifev1.Item) (int64, error) { return derived.Add(1), nil })
		w.open(derive.Option(), fold.Follow(func(_ context.Context, c fold.Changes) error {
			time.Sleep(time.Millisecond) // the scan gets as far as it can
			if n := followed.Add(int64(len(fold.Events(c, lifev1fold.ItemDesc)))); derived.Load() != n {
				t.Errorf("Derive has had %d rows, and Follow %d", derived.Load(), n)
			}
			return nil
		}, lifev1fold.ItemDesc))
	})
}

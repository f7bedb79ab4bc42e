package nodes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/row/migrate"
	"github.com/typedfold/fold/internal/testkit"
	lbv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1/lbv1fold"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// The sleeps in this file are in synctest bubbles.

// follow is hooks with Follow, for a new process.
func (w *itemWorld) follow() fold.Option {
	w.hooked, w.calls = map[string]string{}, nil
	return fold.Follow(func(ctx context.Context, c fold.Changes) error {
		return w.apply(ctx, fold.Events(c, lifev1fold.ItemDesc))
	}, lifev1fold.ItemDesc)
}

// store leaves the bucket's rows on the disk, unchecked.
func (w *itemWorld) store() { testkit.Must(w.t, w.open().Close()) }

func TestFollowGetsStoredRowsInBoundedGroups(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		w.putMany("row", migrate.DefaultBatchRows+5, "good")
		w.store()
		w.open(w.follow())
		if calls := w.accepted(); len(calls) != 2 || len(calls[0]) != migrate.DefaultBatchRows || len(calls[1]) != 5 {
			t.Errorf("%d calls with %d rows in all", len(calls), len(w.hooked))
		}
	})
}

func TestFollowGetsABatchOfSeveralTablesInOneCall(t *testing.T) {
	const pairs = 100 // enough for the node to divide the events after a rejection, if it could
	var calls [][2]int
	apply := func(_ context.Context, c fold.Changes) error {
		items, routes := fold.Events(c, lifev1fold.ItemDesc), fold.Events(c, lbv1fold.RouteDesc)
		calls = append(calls, [2]int{len(items), len(routes)})
		for _, e := range items[:min(len(items), 4)] {
			if e.New != nil {
				return fold.Reject(e, errors.New("refused"))
			}
		}
		return nil
	}
	var lb lbv1fold.EdgeTables
	db := foldtest.Open(t, lifev1fold.Edge,
		fold.Follow(apply, lifev1fold.ItemDesc, lbv1fold.RouteDesc), fold.Also(lbv1fold.Edge, &lb))
	testkit.Value(lb.Backend.Put(t.Context(), &lbv1.Backend{Name: "not followed"}))
	batch := db.NewBatch()
	for i := range pairs {
		db.Tables.Item.PutIn(batch, &lifev1.Item{Group: "g", Id: fmt.Sprint(i)})
		lb.Route.PutIn(batch, &lbv1.Route{Host: fmt.Sprint(i)})
	}
	if err := batch.Commit(t.Context()); !errors.As(err, new(*fold.Rejection)) {
		t.Fatalf("Commit returns %v", err)
	}
	if want := slices.Repeat([][2]int{{pairs, pairs}}, 5); !slices.Equal(calls, want) {
		t.Errorf("the calls have %v events, want %v", calls, want)
	}
}

func TestAStoredRowThatFollowRejectsIsHiddenUntilARollback(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		w.putMany("row", 200, "good")
		w.put("x", "refused")
		w.store()
		for _, follows := range []bool{true, true, false} {
			opts := []fold.Option{fold.Resident(lifev1fold.ItemDesc)}
			if follows {
				opts = append(opts, w.follow())
			}
			db := w.open(opts...)
			_, inMemory := db.Tables.Item.PeekByStamp("refused", "g", "x")
			_, onDisk, err := db.Tables.Item.GetByStamp(t.Context(), "refused", "g", "x")
			testkit.Must(t, err)
			rejected := db.Status().RejectedKeys == 1
			if inMemory == follows || onDisk == follows || rejected != follows {
				t.Errorf("follows: %v, in memory: %v, on disk: %v, rejected: %v", follows, inMemory, onDisk, rejected)
			}
			testkit.Must(t, db.Close())
		}
	})
}

func TestFollowGetsPastABadStoredRowOnceItIsCorrected(t *testing.T) {
	for name, c := range map[string]struct {
		correct func(w *itemWorld, bad uint64)
		want    string
	}{
		"overwritten":             {func(w *itemWorld, _ uint64) { w.put("x", "new") }, "new"},
		"by a refused one":        {func(w *itemWorld, _ uint64) { w.put("x", "refused") }, ""},
		"deleted":                 {func(w *itemWorld, _ uint64) { w.Remove("item.g.x") }, ""},
		"purged without a marker": {func(w *itemWorld, bad uint64) { w.RemoveMessage(bad) }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
				bad := w.put("x", "bad")
				w.putMany("z", 20, "good")
				w.store()
				_, err := w.tryOpen(w.follow())
				if e, ok := errors.AsType[*runtime.HookError](err); !ok || fmt.Sprint(e.Keys()) != "[item.g.x]" {
					t.Fatalf("Open returns %v", err)
				}
				c.correct(w, bad)
				for range 2 {
					db := w.open(w.follow())
					if got := w.served(db)["x"]; got != c.want {
						t.Errorf("x is %q when Open returns, want %q", got, c.want)
					}
					time.Sleep(time.Minute)
					w.wantWell(db, c.want)
					testkit.Must(t, db.Close())
				}
			})
		})
	}
}

func TestTheContextOfStoredRowsLastsUntilClose(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		w.put("x", "good")
		w.store()
		var got context.Context
		keep := func(ctx context.Context, _ fold.Changes) error { got = ctx; return nil }
		db := w.open(fold.Follow(keep, lifev1fold.ItemDesc))
		<-testkit.Context(t).Done() // that of Open has ended too
		time.Sleep(time.Second)
		testkit.Must(t, got.Err())
		testkit.Must(t, db.Close())
		if got.Err() == nil {
			t.Error("the context outlasts the node")
		}
	})
}

func TestFollowCannotRejectADelete(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		db := w.open(fold.Follow(func(_ context.Context, c fold.Changes) error {
			for _, e := range fold.Events(c, lifev1fold.ItemDesc) {
				if e.New.GetStamp() == "" {
					return fold.Reject(e, errors.New("no stamp"))
				}
			}
			return nil
		}, lifev1fold.ItemDesc))
		testkit.Value(db.Tables.Item.Put(t.Context(), &lifev1.Item{Group: "g", Id: "x", Stamp: "good"}))
		err := db.Tables.Item.Delete(t.Context(), lifev1fold.ItemKey{Group: "g", ID: "x"})
		if !strings.Contains(fmt.Sprint(err), `rejected the delete of key "item.g.x"`) {
			t.Errorf("Delete returns %v", err)
		}
	})
}

func TestOpenNamesAMistakeInFollow(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		w.put("x", "good")
		routes := func(_ context.Context, c fold.Changes) error { fold.Events(c, lbv1fold.RouteDesc); return nil }
		for range 2 { // on a first load, and with stored rows
			for want, opts := range map[string][]fold.Option{
				"has no function":           {fold.Follow(nil, lifev1fold.ItemDesc)},
				"a table that is nil":       {fold.Follow(routes, nil)},
				"not in the schema":         {fold.Follow(routes, lbv1fold.RouteDesc)},
				"add the Desc of Route":     {fold.Follow(routes, lifev1fold.ItemDesc)},
				"has both Hooks and Follow": {w.follow(), w.hooks()},
			} {
				if _, err := w.tryOpen(opts...); !strings.Contains(fmt.Sprint(err), want) {
					t.Errorf("Open returns %v, want %q", err, want)
				}
			}
			w.store()
		}
	})
}

func TestARowGoesIfFollowRefusesItsLastGoodValueToo(t *testing.T) {
	expired, stamps := false, map[string]string{}
	apply := func(_ context.Context, c fold.Changes) error {
		for _, e := range fold.Events(c, lifev1fold.ItemDesc) {
			delete(stamps, e.Key.ID)
			if e.New == nil {
				continue
			}
			if expired {
				return fold.Reject(e, errors.New("expired"))
			}
			stamps[e.Key.ID] = e.New.GetStamp()
		}
		return nil
	}
	items := foldtest.Open(t, lifev1fold.Edge, fold.Follow(apply, lifev1fold.ItemDesc)).Tables.Item
	testkit.Value(items.Put(t.Context(), &lifev1.Item{Group: "g", Id: "x", Stamp: "1"}))
	expired = true
	_, err := items.Put(t.Context(), &lifev1.Item{Group: "g", Id: "x", Stamp: "2"})
	has := testkit.Value(items.Has(t.Context(), lifev1fold.ItemKey{Group: "g", ID: "x"}))
	if !strings.Contains(fmt.Sprint(err), "and dropped: expired") || has || len(stamps) > 0 {
		t.Errorf("Put returns %v; the table has the row: %v; the map is %v", err, has, stamps)
	}
}

func TestANodeIsNotReadyIfFollowRejectsEveryRow(t *testing.T) {
	for _, stored := range []bool{false, true} {
		inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
			w.putMany("row", 3, "refused")
			if stored {
				w.store()
			}
			db := w.open(w.follow())
			time.Sleep(time.Minute)
			if db.Ready() == nil {
				t.Errorf("stored: %v; the node is ready without a row", stored)
			}
			w.put("x", "good")
			time.Sleep(time.Minute)
			testkit.Must(t, db.Ready())
		})
	}
}

package nodes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// The sleeps in this file are in synctest bubbles.

var errUnusable = errors.New("unusable")

// upper is the function of these tests. It fails on a text with any of the characters in unusable.
func upper(text, unusable string) (string, error) {
	if strings.ContainsAny(text, unusable) {
		return "", errUnusable
	}
	return strings.ToUpper(text), nil
}

// stamps are the stamps of items in upper case.
type stamps struct {
	*fold.Derived[lifev1fold.ItemKey, string]
	calls atomic.Int64
}

func deriveStamps(unusable string) *stamps {
	s := new(stamps)
	s.Derived = fold.Derive(lifev1fold.ItemDesc, func(item *lifev1.Item) (string, error) {
		s.calls.Add(1)
		switch item.GetStamp() {
		case "panic":
			return []string{}[len(item.GetStamp())], nil
		case "nil error":
			return "", (*fold.WrittenError)(nil)
		}
		return upper(item.GetStamp(), unusable)
	})
	return s
}

func (s *stamps) wantCalls(t *testing.T, want int64) {
	t.Helper()
	if got := s.calls.Swap(0); got != want {
		t.Errorf("the function was called %d times, want %d", got, want)
	}
}

func itemAt(id string) lifev1fold.ItemKey { return lifev1fold.ItemKey{Group: "g", ID: id} }

type stampsByID = map[string]string

// wantDerived checks every way to read the rows, their values and their rejections.
func (w *itemWorld) wantDerived(db *itemDB, s *stamps, want stampsByID, rejected int) {
	t := w.t
	t.Helper()
	testkit.Must(t, db.WaitHydrated(testkit.Context(t)))
	testkit.Must(t, db.Sync(testkit.Context(t)))
	if got := w.served(db); !maps.Equal(got, want) {
		t.Fatalf("the table has %v, want %v", got, want)
	}
	all := maps.Collect(s.All())
	for id, stamp := range want {
		row, _ := db.Tables.Item.Peek(itemAt(id))
		value, ok := s.Get(itemAt(id))
		if !ok || row.GetStamp() != stamp || value != strings.ToUpper(stamp) || all[itemAt(id)] != value {
			t.Fatalf("row %s is %q; Peek has %v, Get %q and All %q", id, stamp, row, value, all[itemAt(id)])
		}
	}
	count, err := db.Tables.Item.Count(t.Context(), lifev1fold.ItemAll())
	if err != nil || int(count) != len(want) || len(all) != len(want) {
		t.Fatalf("Count returns %d, %v, and All has %d values; want %d", count, err, len(all), len(want))
	}
	listed, status := 0, db.Status()
	for _, err := range db.Rejected(t.Context()) {
		testkit.Must(t, err)
		listed++
	}
	if listed != rejected || int(status.RejectedKeys) != rejected || int(status.Tables[0].RejectedKeys) != rejected {
		t.Fatalf("Rejected lists %d keys, the status has %d and its table %d; want %d", listed, status.RejectedKeys, status.Tables[0].RejectedKeys, rejected)
	}
	if len(want) > 0 || rejected == 0 { // TestDeriveFailsOnEveryStoredRow has the other case
		testkit.Must(t, status.Ready())
	}
}

func TestDeriveRejectsOneRow(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		s := deriveStamps("!")
		db := w.open(s.Option(), w.hooks())
		w.put("x", "good")
		w.wantDerived(db, s, stampsByID{"x": "good"}, 0)
		for stamp, why := range map[string]string{"!": "unusable", "panic": "derive_test.go:", "nil error": "<nil>", "refused": "refused"} {
			w.put("y", "other")
			_, err := db.Tables.Item.Put(t.Context(), &lifev1.Item{Group: "g", Id: "x", Stamp: stamp})
			rej, ok := errors.AsType[*fold.Rejection](err)
			if !ok || rej.Code != runtime.Hook || !strings.Contains(err.Error(), why) {
				t.Errorf("Put of %q returns %v, with the rejection %v", stamp, err, rej)
			}
			w.put("x", stamp)
			w.wantDerived(db, s, stampsByID{"x": "good", "y": "other"}, 1)
			w.wantWell(db, "good")
		}
		w.Remove("item.g.x")
		w.wantDerived(db, s, stampsByID{"y": "other"}, 0)
	})
}

func TestDeriveCallsOncePerValue(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		const rows = 2500 // more than two chunks of a start
		w.putMany("r", rows, "!")
		s := deriveStamps("!")
		db := w.open(s.Option(), s.Option(), w.hooks())
		w.setDown(true)
		w.put("x", "new")
		time.Sleep(time.Minute)
		if value, ok := s.Get(itemAt("x")); ok {
			t.Errorf("Get returns %q before the commit", value)
		}
		w.setDown(false)
		time.Sleep(time.Minute)
		w.wantDerived(db, s, stampsByID{"x": "new"}, rows)
		s.wantCalls(t, rows+1)
		for _, run := range []struct {
			unusable string
			served   int
		}{{"", rows + 1}, {"!", 1}, {"!", 1}, {"", rows + 1}} {
			testkit.Must(t, db.Close())
			s = deriveStamps(run.unusable)
			db = w.open(s.Option())
			s.wantCalls(t, rows+1)
			if got := len(w.served(db)); got != run.served {
				t.Fatalf("%d rows, want %d", got, run.served)
			}
		}
	})
}

func TestDeriveSeveralValues(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		none := fold.Derive(lifev1fold.ItemDesc, func(*lifev1.Item) (fmt.Stringer, error) { return nil, nil })
		length := fold.Derive(lifev1fold.ItemDesc, func(i *lifev1.Item) (int, error) { return len(i.GetStamp()), nil })
		s := deriveStamps("!")
		w.put("x", "good")
		db := w.open(none.Option(), length.Option(), s.Option())
		w.put("x", "!")
		w.wantDerived(db, s, stampsByID{"x": "good"}, 1)
		if n, _ := length.Get(itemAt("x")); n != len("good") {
			t.Errorf("the length is %d", n)
		}
		if value, ok := none.Get(itemAt("x")); value != nil || !ok {
			t.Errorf("Get of a nil value returns %v, %v", value, ok)
		}
	})
}

func TestDeriveReadsDoNotWaitForTheFunction(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		slow := fold.Derive(lifev1fold.ItemDesc, func(i *lifev1.Item) (string, error) {
			if i.GetStamp() == "slow" {
				time.Sleep(2 * runtime.DefaultStuckAfter)
			}
			return i.GetStamp(), nil
		})
		w.put("x", "old")
		db := w.open(slow.Option())
		w.put("x", "slow")
		time.Sleep(runtime.DefaultStuckAfter + time.Second)
		value, _ := slow.Get(itemAt("x"))
		if stuck := db.Status().Stuck; value != "old" || stuck == nil || stuck.Table != "Item" {
			t.Errorf("Get returns %q, and Stuck is %v", value, stuck)
		}
		time.Sleep(runtime.DefaultStuckAfter)
	})
}

func deriveOrigins(unusable string) *fold.Derived[routesv1fold.RouteKey, string] {
	return fold.Derive(routesv1fold.RouteDesc, func(r *routesv1.Route) (string, error) { return upper(r.GetOrigin(), unusable) })
}

func putOrigin(t *testing.T, db *fold.DB[routesv1fold.EdgeTables], domain, origin string) {
	t.Helper()
	_, err := db.Tables.Route.Put(testkit.Context(t), &routesv1.Route{Tenant: "t", Domain: domain, Origin: origin, NodeId: "n"})
	testkit.Must(t, err)
}

func TestDeriveChangesWithAnAtomicBatch(t *testing.T) {
	const rows = 50
	ports := fold.Derive(foldtestv1fold.RouteDesc, func(r *foldtestv1.Route) (uint32, error) { return r.GetPort(), nil })
	db := foldtest.Open(t, foldtestv1fold.Test, ports.Option())
	ctx, written := testkit.Context(t), make(chan error, 1)
	go func() {
		var err error
		for port := uint32(1); port <= 40 && err == nil; port++ {
			b := db.NewBatch()
			for i := range rows {
				db.Tables.Route.PutIn(b, &foldtestv1.Route{Tenant: "t", Domain: fmt.Sprint(i), Port: port})
			}
			err = b.Commit(ctx)
		}
		written <- err
	}()
	for done := false; !done; {
		done = len(written) > 0 // so one more round sees the last batch
		first, _ := db.Tables.Route.Peek(foldtestv1fold.RouteKey{Tenant: "t", Domain: "0"})
		if last, _ := ports.Get(foldtestv1fold.RouteKey{Tenant: "t", Domain: fmt.Sprint(rows - 1)}); last < first.GetPort() {
			t.Fatalf("the first row has %d, and the last value is %d", first.GetPort(), last)
		}
		all := slices.Sorted(maps.Values(maps.Collect(ports.All())))
		if (done || len(all) > 0) && (len(all) != rows || all[0] != all[rows-1]) {
			t.Fatalf("All yields %v", all)
		}
	}
	testkit.Must(t, <-written)
}

func TestDeriveUnderDropRow(t *testing.T) {
	texts := fold.Derive(foldtestv1fold.DroppedDesc, func(d *foldtestv1.Dropped) (string, error) { return upper(d.GetText(), "!") })
	var ops []runtime.Op
	hooks := fold.Hooks(foldtestv1fold.DroppedDesc, nil, func(_ context.Context, events []foldtestv1fold.DroppedEvent) error {
		ops = append(ops, events[0].Op)
		return nil
	})
	bucket := foldtest.Shared()
	writer := foldtest.Open(t, foldtestv1fold.Test, bucket)
	db, key := foldtest.Open(t, foldtestv1fold.Test, bucket, texts.Option(), hooks), foldtestv1fold.DroppedKey{ID: 1}
	for _, text := range []string{"good", "!"} {
		_, err := writer.Tables.Dropped.Put(testkit.Context(t), &foldtestv1.Dropped{Id: 1, Text: text})
		testkit.Must(t, errors.Join(err, db.Sync(testkit.Context(t))))
		_, hasValue := texts.Get(key)
		hasRow, _ := db.Tables.Dropped.Has(testkit.Context(t), key)
		if want := text == "good"; hasValue != want || hasRow != want {
			t.Errorf("after %q there is a value: %v; a row: %v", text, hasValue, hasRow)
		}
	}
	if !slices.Equal(ops, []runtime.Op{runtime.OpPut, runtime.OpDelete}) {
		t.Errorf("the hook got %v", ops)
	}
}

func TestDeriveValueExpiresWithItsRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		users := fold.Derive(foldtestv1fold.SessionDesc, func(s *foldtestv1.Session) (string, error) { return s.GetRegion(), nil })
		db := foldtest.Open(t, foldtestv1fold.Test, users.Option(), fold.KeepEvictedRows(),
			fold.CreateBucket(fold.BucketConfig{MaxAge: time.Minute}))
		_, err := db.Tables.Session.Put(testkit.Context(t), &foldtestv1.Session{Region: "eu", Id: 1, User: "u"})
		testkit.Must(t, err)
		for _, want := range []string{"eu", ""} {
			if got, _ := users.Get(foldtestv1fold.SessionKey{Region: "eu", ID: 1}); got != want {
				t.Errorf("Get returns %q, want %q", got, want)
			}
			time.Sleep(5 * time.Minute)
		}
	})
}

func TestDeriveFollowsARepair(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		s := deriveStamps("!")
		w.putMany("r", 3, "old")
		testkit.Must(t, w.open(s.Option()).Close())
		w.Recreate()
		w.put("r0", "new")
		w.put("x", "!")
		db := w.open(s.Option(), func(c *fold.Config) { c.Repair.AdoptNewLog = true })
		time.Sleep(time.Minute)
		w.wantDerived(db, s, stampsByID{"r0": "new"}, 1)
	})
}

func TestDeriveHandle(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		s := deriveStamps("")
		want := func(when, want string) {
			t.Helper()
			if got, ok := s.Get(itemAt("x")); got != want || ok != (want != "") || maps.Collect(s.All())[itemAt("x")] != want {
				t.Errorf("%s Get returns %q, %v; want %q", when, got, ok, want)
			}
		}
		refused := func(why string, opts ...fold.Option) {
			t.Helper()
			if _, err := w.tryOpen(opts...); err == nil || !strings.Contains(err.Error(), why) {
				t.Errorf("Open returns %v, want %q", err, why)
			}
		}
		want("before Open", "")
		w.put("x", "one")
		db := w.open(s.Option())
		for range 2 {
			refused("in use by another DB", s.Option(), foldtest.Disk())
		}
		testkit.Must(t, db.Close())
		want("after Close", "ONE")

		refused("no function", new(fold.Derived[lifev1fold.ItemKey, int]).Option())
		refused("not in the schema", deriveOrigins("").Option())
		s = deriveStamps("")
		refused("unusable", s.Option(), fold.Hooks(lifev1fold.ItemDesc, func(context.Context, lifev1fold.ItemRows) error {
			want("in Load", "ONE")
			return errUnusable
		}, nil))
		w.put("x", "two")
		w.wantDerived(w.open(s.Option()), s, stampsByID{"x": "two"}, 0)
	})
}

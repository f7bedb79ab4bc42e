package nodes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// The sleeps in this file are in synctest bubbles.

type itemDB = fold.DB[lifev1fold.EdgeTables]

// itemWorld is a simulated bucket, and a program whose hooks panic on the stamp "bad" and reject the stamp "refused".
type itemWorld struct {
	*kvtest.Log
	t   *testing.T
	dir string

	mu     sync.Mutex
	hooked map[string]string // the stamps that the hooks have accepted, by ID
	calls  [][]string        // of Apply that returned nil, each with its ID=stamp
	tries  int               // all calls of Apply
	loads  int
	down   bool // Apply fails on everything
}

func inItemWorld(t *testing.T, o kvtest.Options, test func(*testing.T, *itemWorld)) {
	dir := t.TempDir()
	o.Bucket = "edge"
	synctest.Test(t, func(t *testing.T) { test(t, &itemWorld{Log: kvtest.NewLog(o), t: t, dir: dir}) })
}

func (w *itemWorld) put(id, stamp string) uint64 {
	return w.Set("item.g."+id, fmt.Sprintf(`{"stamp":%q}`, stamp))
}

// putMany writes the rows prefix0 to prefixN-1.
func (w *itemWorld) putMany(prefix string, n int, stamp string) {
	for i := range n {
		w.put(fmt.Sprint(prefix, i), stamp)
	}
}

func (w *itemWorld) load(_ context.Context, rows lifev1fold.ItemRows) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.hooked = map[string]string{}
	w.loads++
	for row, err := range rows {
		if err != nil {
			return err
		}
		if row.Value.GetStamp() == "bad" {
			panic("a bug")
		}
		w.hooked[row.Key.ID] = row.Value.GetStamp()
	}
	return nil
}

func (w *itemWorld) apply(_ context.Context, events []lifev1fold.ItemEvent) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.tries++
	var call []string
	for _, e := range events {
		switch stamp := e.New.GetStamp(); {
		case w.down:
			return errors.New("a service is down")
		case stamp == "bad":
			panic("a bug")
		case stamp == "refused":
			return fold.Reject(e, errors.New("refused"))
		}
		call = append(call, e.Key.ID+"="+e.New.GetStamp())
	}
	for _, e := range events {
		if e.Op == fold.OpPut {
			w.hooked[e.Key.ID] = e.New.GetStamp()
		} else if e.Op.Removes() {
			delete(w.hooked, e.Key.ID)
		}
	}
	w.calls = append(w.calls, call)
	return nil
}

func (w *itemWorld) setDown(down bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.down = down
}

func (w *itemWorld) accepted() [][]string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.calls)
}

func (w *itemWorld) hooks() fold.Option { return fold.Hooks(lifev1fold.ItemDesc, w.load, w.apply) }

// tryOpen opens a node whose failing flush can grow to 100 updates.
func (w *itemWorld) tryOpen(opts ...fold.Option) (*itemDB, error) {
	on := func(c *fold.Config) {
		c.Buckets = func(string, fold.BucketConfig, bool) (kv.Bucket, error) { return w.Log, nil }
		c.Batch.Max, c.Batch.BulkMax = 10, 100
		c.HTTP.NoSocket, c.Logger = true, slog.New(slog.DiscardHandler)
	}
	opts = append([]fold.Option{on, fold.KeepEvictedRows()}, opts...)
	db, err := fold.Open(testkit.Context(w.t), nil, w.dir, lifev1fold.Edge, opts...)
	if err == nil {
		w.t.Cleanup(func() { _ = db.Close() })
	}
	return db, err
}

func (w *itemWorld) open(opts ...fold.Option) *itemDB {
	w.t.Helper()
	db, err := w.tryOpen(opts...)
	testkit.Must(w.t, err)
	return db
}

func (w *itemWorld) served(db *itemDB) map[string]string {
	w.t.Helper()
	rows := map[string]string{}
	for row, err := range db.Tables.Item.List(w.t.Context(), lifev1fold.ItemAll()) {
		testkit.Must(w.t, err)
		rows[row.Key.ID] = row.Value.GetStamp()
	}
	return rows
}

// wantWell checks that the node has caught up, that its hooks equal its table, and that row x has a stamp, or is absent for "".
func (w *itemWorld) wantWell(db *itemDB, x string) {
	w.t.Helper()
	if s := db.Status(); s.Ready() != nil && !s.Tables[0].Unusable || s.Applied != w.Bounds().Last || s.FailingKeys != nil {
		w.t.Fatalf("the node is at revision %d of %d: %v", s.Applied, w.Bounds().Last, s.Ready())
	}
	rows := w.served(db)
	w.mu.Lock()
	defer w.mu.Unlock()
	if rows["x"] != x || !maps.Equal(rows, w.hooked) {
		w.t.Errorf("want x to be %q; the table has\n%v\nand the hooks have\n%v", x, rows, w.hooked)
	}
}

func wantFailingKeys(t *testing.T, db *itemDB, keys ...string) {
	t.Helper()
	s := db.Status()
	line, _, _ := strings.Cut(s.FlushError, "\n")
	if !slices.Equal(s.FailingKeys, keys) || !strings.Contains(line, keys[0]) || !strings.Contains(s.Hint, "overwrite or delete") {
		t.Fatalf("want the keys %q; the status has %q, the error %q and the hint %q", keys, s.FailingKeys, line, s.Hint)
	}
}

func TestANodeGoesOnOnceABadRowIsCorrected(t *testing.T) {
	for name, c := range map[string]struct {
		correct  func(w *itemWorld)
		want     string
		rejected uint64
	}{
		"overwritten":       {func(w *itemWorld) { w.put("x", "new") }, "new", 0},
		"deleted":           {func(w *itemWorld) { w.Remove("item.g.x") }, "", 0},
		"at the second try": {func(w *itemWorld) { w.put("x", "bad"); time.Sleep(time.Minute); w.put("x", "new") }, "new", 0},
		"by an invalid one": {func(w *itemWorld) { w.Set("item.g.x", "{") }, "old", 1},
		"by a refused one":  {func(w *itemWorld) { w.put("x", "refused") }, "old", 1},
		"in a new watch":    {func(w *itemWorld) { w.LoseWatches(); w.put("x", "new") }, "new", 0},
		"purged without a marker": {func(w *itemWorld) {
			for _, u := range w.Retained() {
				if u.Key == "item.g.x" {
					w.RemoveMessage(u.Version.Seq())
				}
			}
			time.Sleep(25 * time.Minute) // for an audit
		}, "", 0},
	} {
		for _, history := range []int{1, 5} {
			for _, between := range []int{30, 500} {
				t.Run(fmt.Sprintf("%s, history %d, %d updates later", name, history, between), func(t *testing.T) {
					if between > 100 && name != "overwritten" { // the first tier has the long backlog with one correction
						testkit.Long(t)
					}
					inItemWorld(t, kvtest.Options{History: history}, func(t *testing.T, w *itemWorld) {
						w.put("x", "old")
						db := w.open(w.hooks(), fold.Resident(lifev1fold.ItemDesc))
						w.putMany("before", 5, "good")
						bad := w.put("x", "bad")
						w.putMany("after", between, "good")
						time.Sleep(time.Minute)
						wantFailingKeys(t, db, "item.g.x")
						if at := db.Cursor().Revision(); at >= bad {
							t.Fatalf("the cursor %d has passed the bad row at %d", at, bad)
						}

						c.correct(w)
						time.Sleep(20 * time.Second)
						w.wantWell(db, c.want)
						if row, _ := db.Tables.Item.Peek(lifev1fold.ItemKey{Group: "g", ID: "x"}); row.GetStamp() != c.want {
							t.Errorf("Peek returns %v", row)
						}
						if got := db.Status().RejectedKeys; got != c.rejected {
							t.Errorf("%d keys are rejected, want %d", got, c.rejected)
						}
					})
				})
			}
		}
	}
}

func TestAFirstLoadGoesOnOnceManyBadRowsAreCorrected(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		w.putMany("row", 1000, "bad")
		time.AfterFunc(10*time.Second, func() { w.putMany("row", 1000, "good") })
		db := w.open(w.hooks())
		w.wantWell(db, "")
		if rows := len(w.served(db)); rows != 1000 || w.tries > 500 {
			t.Errorf("%d rows after %d calls", rows, w.tries)
		}
	})
}

// The watch has settled its first load before the correction is written, and then skips overwritten revisions.
func TestAFirstLoadEndsIfTheBucketGoesQuietAfterACorrection(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		w.put("x", "bad")
		time.AfterFunc(5*time.Second, func() { w.putMany("row", 500, "good") })
		time.AfterFunc(10*time.Second, func() {
			w.put("x", "newer")
			w.put("x", "newest")
		})
		w.wantWell(w.open(w.hooks()), "newest")
	})
}

func TestTheFailingNodeCanWriteTheCorrection(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		db := w.open(w.hooks())
		_, err := db.Tables.Item.Put(t.Context(), &lifev1.Item{Group: "g", Id: "x", Stamp: "bad"})
		if e, ok := errors.AsType[*runtime.HookError](err); !ok || !slices.Equal(e.Keys(), []string{"item.g.x"}) {
			t.Fatalf("Put returns %v", err)
		}
		time.Sleep(time.Minute)
		_, err = db.Tables.Item.Put(t.Context(), &lifev1.Item{Group: "g", Id: "x", Stamp: "new"})
		testkit.Must(t, err)
		w.wantWell(db, "new")
	})
}

func TestABatchWithABadRowStaysWhole(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		db := w.open(w.hooks())
		batch := db.NewBatch()
		for _, row := range [][2]string{{"a", "1"}, {"x", "bad"}, {"z", "1"}} {
			db.Tables.Item.PutIn(batch, &lifev1.Item{Group: "g", Id: row[0], Stamp: row[1]})
		}
		if err := batch.Commit(t.Context()); !errors.As(err, new(*fold.WrittenError)) {
			t.Fatalf("Commit returns %v", err)
		}
		w.put("y", "bad")
		time.Sleep(time.Minute)
		wantFailingKeys(t, db, "item.g.a", "item.g.x", "item.g.z")

		// The second bad row lies between the batch and its correction.
		w.put("x", "new")
		time.Sleep(time.Minute)
		if rows, calls := w.served(db), w.accepted(); len(rows)+len(calls) > 0 {
			t.Fatalf("the table has %v, and the hook has accepted %v", rows, calls)
		}
		w.put("y", "new")
		time.Sleep(time.Minute)
		w.wantWell(db, "new")
		if got := fmt.Sprint(w.accepted()); got != "[[a=1 z=1 x=new y=new]]" {
			t.Errorf("the hook has accepted %s", got)
		}
	})
}

func TestAHookThatRecoversMissesNothing(t *testing.T) {
	inItemWorld(t, kvtest.Options{Limits: kvtest.Limits{MaxAge: time.Hour}}, func(t *testing.T, w *itemWorld) {
		db := w.open(w.hooks())
		w.setDown(true)
		for _, stamp := range []string{"1", "2", "3"} {
			w.put("x", stamp)
			time.Sleep(time.Second)
		}
		w.put("y", "1")
		w.AgeOut("item.g.x", false) // the table keeps such a row, so the failing flush has the only copy
		time.Sleep(5 * time.Minute)
		wantFailingKeys(t, db, "item.g.x")
		w.setDown(false)
		time.Sleep(10 * time.Second)
		w.wantWell(db, "3")
		if got := fmt.Sprint(w.accepted()); got != "[[x=1 x=2 x=3 y=1]]" || db.Status().Rejections != 0 {
			t.Errorf("the hook has accepted %s, with %d rejections", got, db.Status().Rejections)
		}
	})
}

func TestOldSkipsAValueThatTheHookDidNotGet(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		w.put("x", "old")
		var old *lifev1.Item
		db := w.open(fold.Hooks(lifev1fold.ItemDesc, w.load, func(ctx context.Context, events []lifev1fold.ItemEvent) error {
			old, _, _ = events[len(events)-1].Old()
			return w.apply(ctx, events)
		}))
		w.put("x", "bad")
		time.Sleep(time.Minute)
		testkit.Must(t, db.WaitApplied(testkit.Context(t), runtime.Seq(w.put("x", "new"))))
		if old.GetStamp() != "old" {
			t.Errorf("Old returns %v", old)
		}
	})
}

func TestABadRowOfALostBucketDoesNotBlockItsAdoption(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		w.put("x", "old")
		db := w.open(w.hooks(), func(c *fold.Config) { c.Repair.AdoptNewLog = true })
		w.put("x", "bad")
		time.Sleep(time.Minute)
		w.Recreate()
		w.put("y", "good")
		time.Sleep(time.Minute)
		w.wantWell(db, "")
	})
}

func TestAFailingHookLosesNoRowOfALostBucket(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		w.put("x", "old")
		db := w.open(w.hooks())
		w.setDown(true)
		w.put("x", "new")
		time.Sleep(time.Minute)
		w.Recreate()
		w.putMany("other", 5, "good")
		time.Sleep(time.Minute)
		w.setDown(false)
		time.Sleep(time.Minute)
		if got := w.served(db); got["x"] != "new" {
			t.Errorf("the table has %v", got)
		}
	})
}

func TestAFailingHookGetsADeleteWhoseSuccessorIsRejected(t *testing.T) {
	for _, value := range []string{"{", `{"stamp":"refused"}`} {
		inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
			w.put("x", "old")
			mended := time.Now().Add(2 * time.Minute)
			db := w.open(fold.Hooks(lifev1fold.ItemDesc, w.load, func(ctx context.Context, events []lifev1fold.ItemEvent) error {
				if events[0].Op != fold.OpPut && time.Now().Before(mended) {
					return errors.New("deletes fail")
				}
				return w.apply(ctx, events)
			}))
			w.Remove("item.g.x")
			time.Sleep(time.Minute)
			w.Set("item.g.x", value)
			time.Sleep(2 * time.Minute)
			w.wantWell(db, "")
		})
	}
}

func TestAnOmittedValueIsSettledOnlyWithItsCorrection(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		w.put("x", "old")
		db := w.open(w.hooks())
		bad := w.put("x", "bad")
		w.putMany("after", 300, "good")
		time.Sleep(time.Minute)
		w.Inject(kvtest.Fault{At: kvtest.PointNext, Times: 1 << 20, Delay: time.Second})
		w.put("x", "new")
		testkit.Must(t, db.WaitApplied(testkit.Context(t), runtime.Seq(bad)))
		if got := w.served(db)["x"]; got != "new" {
			t.Errorf("the row is %q", got)
		}
	})
}

package nodes

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// The sleeps and the times in this file are those of synctest bubbles.

// storeBadRow leaves a store whose row x is bad, and returns its revision. From then on, each delivery takes a second.
func (w *itemWorld) storeBadRow() uint64 {
	w.put("a", "good")
	rev := w.put("x", "bad")
	w.put("z", "good")
	testkit.Must(w.t, w.open().Close())
	w.Inject(kvtest.Fault{At: kvtest.PointNext, Times: 1 << 20, Delay: time.Second})
	return rev
}

// die ends a node, and leaves its record of starts as the death of the process would.
func (w *itemWorld) die(db *itemDB) {
	synctest.Wait() // the record is written in the background
	path := filepath.Join(w.dir, "starting")
	record, err := os.ReadFile(path)
	testkit.Must(w.t, db.Close())
	if err == nil {
		testkit.Must(w.t, os.WriteFile(path, record, 0o600))
	}
}

// corrections each replace the row x, which has a revision, and return its new stamp.
var corrections = map[string]func(*itemWorld, uint64) string{
	"overwritten":             func(w *itemWorld, _ uint64) string { w.put("x", "new"); return "new" },
	"among many":              func(w *itemWorld, _ uint64) string { w.putMany("row", 80, "good"); w.put("x", "new"); return "new" },
	"deleted":                 func(w *itemWorld, _ uint64) string { w.Remove("item.g.x"); return "" },
	"purged without a marker": func(w *itemWorld, rev uint64) string { w.RemoveMessage(rev); return "" },
}

func TestAStartWhoseLoadFailsGetsTheCorrection(t *testing.T) {
	for name, correct := range corrections {
		t.Run(name, func(t *testing.T) {
			inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
				rev := w.storeBadRow()
				if _, err := w.tryOpen(w.hooks()); err == nil || !strings.Contains(err.Error(), `loading key "item.g.x"`) || w.loads != 1 {
					t.Fatalf("after %d calls of Load, Open returns %v", w.loads, err)
				}
				want := correct(w, rev)
				w.wantWell(w.open(w.hooks()), want)
				if got := slices.Concat(w.accepted()...); !slices.Contains(got, "x="+want) {
					t.Errorf("Apply got %v", got)
				}
			})
		})
	}
}

func TestLoadGetsTheRowsOfANewLogOnlyIfItMayBeAdopted(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		w.storeBadRow()
		w.Recreate()
		w.put("y", "good")
		if _, err := w.tryOpen(w.hooks()); !errors.Is(err, kv.ErrLogReplaced) || w.loads != 1 {
			t.Fatalf("after %d calls of Load, Open returns %v", w.loads, err)
		}
		w.wantWell(w.open(w.hooks(), func(c *fold.Config) { c.Repair.AdoptNewLog = true }), "")
	})
}

func TestHooksDoNotKeepAValueThatLoadGotAndApplyRejected(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		w.storeBadRow()
		w.put("x", "new")
		w.put("a", "refused")
		if _, err := w.tryOpen(w.hooks()); err == nil || !strings.HasSuffix(err.Error(), "start again") {
			t.Fatalf("Open returns %v", err)
		}
		db := w.open(w.hooks())
		testkit.Must(t, db.WaitHydrated(testkit.Context(t)))
		w.wantWell(db, "new")
	})
}

func TestAProgramThatDiesOnAStoredRowComesBack(t *testing.T) {
	for name, correct := range corrections {
		t.Run(name, func(t *testing.T) {
			inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
				const most = 5 // so the sixth start has the correction
				rev := w.storeBadRow()
				w.die(w.open()) // the crash that calls for the correction
				want := correct(w, rev)
				for deaths := 0; deaths <= most; deaths++ {
					db := w.open()
					if w.served(db)["x"] == want {
						return
					}
					w.die(db)
				}
				t.Errorf("the row is still bad after %d deaths", most)
			})
		})
	}
}

func TestAProgramThatClosesOnAStoredRowComesBack(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		w.storeBadRow()
		w.put("x", "new")
		var read []string
		for range 4 {
			db := w.open(fold.StartAtOnce())
			read = append(read, w.served(db)["x"])
			testkit.Must(t, db.Close())
		}
		if want := []string{"bad", "bad", "bad", "new"}; !slices.Equal(read, want) {
			t.Errorf("the runs read %v, want %v", read, want)
		}
	})
}

func TestHooksThatEndTheProcessGetNoReplacedValue(t *testing.T) {
	inItemWorld(t, kvtest.Options{History: 5}, func(t *testing.T, w *itemWorld) {
		w.storeBadRow()
		w.put("x", "bad")
		w.putMany("row", 15, "good")
		w.put("x", "new")
		testkit.Must(t, os.WriteFile(filepath.Join(w.dir, "starting"), []byte("died 3, in start 3, closed 0\n"), 0o600))
		w.wantWell(w.open(w.hooks()), "new")
		if failed := w.tries - len(w.accepted()); failed != 0 || w.loads != 1 {
			t.Errorf("Apply failed %d times, and Load was called %d times", failed, w.loads)
		}
	})
}

// timeStart starts a node, which calls live and then dies. It returns how long Open took.
func (w *itemWorld) timeStart(live func(*itemDB), opts ...fold.Option) time.Duration {
	began := time.Now()
	db := w.open(opts...)
	took := time.Since(began)
	live(db)
	w.die(db)
	return took
}

func TestOnlyALoopOfEarlyDeathsDelaysAStartAtOnce(t *testing.T) {
	const noAnswer, limit = time.Second, 5 * time.Second
	down := []kvtest.Fault{
		{At: kvtest.PointInfo, Times: 1 << 20, Delay: -1}, {At: kvtest.PointOpen, Times: 1 << 20, Delay: -1},
	}
	slow := kvtest.Fault{At: kvtest.PointNext, Times: 1 << 20, Delay: 20 * time.Second}
	for name, c := range map[string]struct {
		faults []kvtest.Fault
		lives  time.Duration
		want   []time.Duration
	}{
		"late deaths":            {down, time.Minute, []time.Duration{0, 0, 0, 0, 0, 0}},
		"NATS does not answer":   {down, time.Second, []time.Duration{0, 0, 0, noAnswer, noAnswer}},
		"the rows take long":     {[]kvtest.Fault{slow}, time.Second, []time.Duration{0, 0, 0, limit, 0, limit, 0}},
		"each run has caught up": {[]kvtest.Fault{slow}, 22 * time.Second, []time.Duration{0, 0, 0, 0, 0, 0, limit, 0}},
	} {
		t.Run(name, func(t *testing.T) {
			inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
				w.put("x", "good")
				testkit.Must(t, w.open().Close())
				for _, fault := range c.faults {
					w.Inject(fault)
				}
				var got []time.Duration
				for range c.want {
					w.put("x", "good")
					got = append(got, w.timeStart(func(*itemDB) { time.Sleep(c.lives) }, fold.StartAtOnce()))
				}
				if !slices.Equal(got, c.want) {
					t.Errorf("the starts take %v, want %v", got, c.want)
				}
			})
		})
	}
}

func TestAHookMayWaitForOpen(t *testing.T) {
	for name, stored := range map[string]string{"in a crash loop": "good", "after Load has failed": "bad"} {
		t.Run(name, func(t *testing.T) {
			inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
				w.put("x", stored)
				testkit.Must(t, w.open().Close())
				w.put("x", "new")
				w.diedInStart(3)
				opened := make(chan struct{})
				hooks := fold.Hooks(lifev1fold.ItemDesc, w.load, func(ctx context.Context, events []lifev1fold.ItemEvent) error {
					<-opened
					return w.apply(ctx, events)
				})
				took := w.timeStart(func(db *itemDB) {
					close(opened)
					testkit.Must(t, db.WaitHydrated(testkit.Context(t)))
					w.wantWell(db, "new")
				}, hooks)
				if took != time.Second {
					t.Errorf("Open takes %v, want 1s", took)
				}
			})
		})
	}
}

func TestAStartWhoseCareExceedsItsDeadlineIsFollowedByAnOrdinaryOne(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		w.putMany("row", 100, "good")
		w.store()
		w.diedInStart(3)
		w.Inject(kvtest.Fault{At: kvtest.PointList, Times: 1 << 20, Delay: time.Hour})
		open := func() (*itemDB, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			return fold.Open(ctx, nil, w.dir, lifev1fold.Edge, w.follow(), func(c *fold.Config) {
				c.Buckets = func(string, fold.BucketConfig, bool) (kv.Bucket, error) { return w.Log, nil }
				c.HTTP.NoSocket = true
			})
		}
		if _, err := open(); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("the careful start returned %v, want the end of its deadline", err)
		}
		testkit.Must(t, testkit.Value(open()).Close())
	})
}

package nodes

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/fold/recovery/restore"
	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v2/foldtestv2fold"
	tallyv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// stampHistory is what a node should remember of one key.
type stampHistory struct{ newest, lastGood string }

// wantHistories checks a node whose function fails on the characters in unusable.
func (w *itemWorld) wantHistories(db *itemDB, s *stamps, unusable string, keys map[string]stampHistory) {
	w.t.Helper()
	want, rejected, withholds := stampsByID{}, 0, false
	for id, h := range keys {
		fails := strings.ContainsAny(h.lastGood, unusable)
		withholds = withholds || fails
		if h.lastGood != "" && !fails {
			want[id] = h.lastGood
		}
		if want[id] != h.newest {
			rejected++
		}
	}
	w.wantDerived(db, s, want, rejected)
	w.wantWell(db, want["x"])
	wantWithheld(w.t, db.Node, withholds)
}

func wantWithheld(t *testing.T, n *fold.Node, want bool) {
	t.Helper()
	snap, err := n.Snapshot()
	testkit.Must(t, err)
	defer func() { testkit.Must(t, snap.Close()) }()
	if got, err := store.HasAny(snap.Raw(), layout.SpaceWithheld); got != want || err != nil {
		t.Fatalf("the store has withheld records: %v, %v; want %v", got, err, want)
	}
}

// Each run has a function that fails on other values. The hook rejects "refused", and "broken" does not decode.
func TestDeriveAcrossRandomPrograms(t *testing.T) {
	for seed := range testkit.Rounds(uint64(6)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			inItemWorld(t, kvtest.Options{History: 64}, func(t *testing.T, w *itemWorld) {
				r, disk, keys := rand.New(rand.NewPCG(seed, 0)), foldtest.Disk(), map[string]stampHistory{}
				pick := func(from ...string) string { return from[r.IntN(len(from))] }
				for range 25 {
					unusable := pick("", "!", "?", "!?")
					receive := func(id, stamp string) {
						h := stampHistory{stamp, keys[id].lastGood}
						if stamp != "refused" && stamp != "broken" && !strings.ContainsAny(stamp, unusable) {
							h.lastGood = stamp
						}
						keys[id] = h
					}
					s := deriveStamps(unusable)
					db := w.open(disk, s.Option(), w.hooks())
					for id, h := range keys {
						receive(id, h.newest)
					}
					w.wantHistories(db, s, unusable, keys)
					for range r.IntN(8) {
						switch id, stamp := pick("x", "y", "z"), pick("a", "a!", "b!", "a?", "b?", "refused", "broken", ""); stamp {
						case "":
							w.Remove("item.g." + id)
							delete(keys, id)
						case "broken":
							w.Set("item.g."+id, "{")
							receive(id, stamp)
						default:
							w.put(id, stamp)
							receive(id, stamp)
						}
					}
					w.wantHistories(db, s, unusable, keys)
					testkit.Must(t, db.Close())
				}
			})
		})
	}
}

func TestDeriveFailsOnEveryStoredRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket, disk := foldtest.Shared(), foldtest.Disk()
		db := foldtest.Open(t, routesv1fold.Edge, bucket, disk)
		putOrigin(t, db, "a.example.com", "a!")
		putOrigin(t, db, "b.example.com", "b!")
		for i, unusable := range []string{"!", "!", "a", "", "!"} {
			testkit.Must(t, db.Close())
			db = foldtest.Open(t, routesv1fold.Edge, bucket, disk, deriveOrigins(unusable).Option())
			testkit.Must(t, db.WaitHydrated(testkit.Context(t)))
			if err := foldhttp.StaleOK(db.Status()); (err != nil) != (unusable == "!") {
				t.Errorf("start %d, with a function that fails on %q: readiness is %v", i, unusable, err)
			}
		}
		putOrigin(t, db, "c.example.com", "c")
		testkit.Must(t, foldhttp.StaleOK(db.Status()))
	})
}

func TestDeriveAtStartKeepsIndexesTrue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket, disk := foldtest.Shared(), foldtest.Disk()
		db := foldtest.Open(t, routesv1fold.Edge, bucket, disk)
		putOrigin(t, db, "*.example.com", "wild")
		putOrigin(t, db, "a.example.com", "exact!")
		for i, run := range []struct {
			option   fold.Option
			origin   string
			rejected uint64
		}{
			{deriveOrigins("!").Option(), "wild", 1},
			{deriveOrigins("").Option(), "exact!", 0},
			{deriveOrigins("!").Option(), "wild", 1},
			{fold.Resident(routesv1fold.RouteDesc), "exact!", 0},
		} {
			testkit.Must(t, db.Close())
			var reported uint64
			report := func(c *fold.Config) { c.Events.Rejected = func(*fold.Rejection) { reported++ } }
			db = foldtest.Open(t, routesv1fold.Edge, bucket, disk, run.option, report)
			route, _ := db.Tables.Route.PeekByHost("a.example.com")
			indexed, err := db.Tables.Route.CountByNode(testkit.Context(t), "n")
			testkit.Must(t, err)
			if route.GetOrigin() != run.origin || indexed != 2-run.rejected || reported != run.rejected {
				t.Errorf("run %d matches %v, with %d indexed rows and %d reported rejections", i, route, indexed, reported)
			}
			check, err := db.VerifyIndexes(testkit.Context(t))
			testkit.Must(t, err)
			testkit.Must(t, check.Err())
		}
	})
}

func TestDeriveUnderHalt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket, disk := foldtest.Shared(), foldtest.Disk()
		texts := fold.Derive(foldtestv1fold.HaltedDesc, func(h *foldtestv1.Halted) (string, error) { return upper(h.GetText(), "!") })
		row := &foldtestv1.Halted{Id: []byte{1}, Text: "!"}
		db := foldtest.Open(t, foldtestv1fold.Test, bucket, disk)
		_, err := db.Tables.Halted.Put(testkit.Context(t), row)
		testkit.Must(t, err)
		for range 2 {
			testkit.Must(t, db.Close())
			testkit.Must(t, foldtest.Open(t, foldtestv2fold.Test, bucket, disk).Close()) // it lacks the table, so the next start migrates
			db = foldtest.Open(t, foldtestv1fold.Test, bucket, disk, texts.Option())
			if n := db.Status().RejectedKeys; n != 1 {
				t.Fatalf("%d rejected keys, want 1", n)
			}
		}
		rev, err := foldtest.Open(t, foldtestv1fold.Test, bucket).Tables.Halted.Put(testkit.Context(t), row)
		testkit.Must(t, err)
		if err := db.WaitApplied(testkit.Context(t), rev); !errors.As(err, new(*runtime.HaltError)) {
			t.Errorf("WaitApplied returns %v, want a halt", err)
		}
	})
}

// withhold leaves a closed store in which the row x is withheld, and opens that store.
func (w *itemWorld) withhold() store.Store {
	w.put("x", "!")
	testkit.Must(w.t, w.open().Close())
	testkit.Must(w.t, w.open(deriveStamps("!").Option()).Close())
	s, err := pebblestore.Open(w.dir, pebblestore.Options{})
	testkit.Must(w.t, err)
	return s
}

func TestDeriveWithheldRowRestoresItsBucket(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		s := w.withhold()
		defer func() { testkit.Must(t, s.Close()) }()
		w.Recreate()
		c, err := restore.Compare(t.Context(), s, w.Log, restore.Options{})
		testkit.Must(t, err)
		var got string
		testkit.Must(t, c.EachChange(t.Context(), func(c plan.Change) error {
			got += string(c.New.Bytes)
			return nil
		}))
		if got != `{"stamp":"!"}` {
			t.Errorf("the restore writes %q", got)
		}
	})
}

func TestDeriveIgnoresWhatAnEarlierReleaseLeftWithheld(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		s := w.withhold()
		w.Remove("item.g.x")
		revision := w.Set("item.g.x", "{")
		broken := w.Retained()[0]
		broken.Rejected = true
		testkit.Must(t, s.Apply(t.Context(), &store.Batch{Updates: []kv.Update{broken}}, kv.CursorAt(revision)))
		testkit.Must(t, s.Close())
		fixed := deriveStamps("")
		db := w.open(fixed.Option())
		w.wantDerived(db, fixed, stampsByID{}, 1)
		wantWithheld(t, db.Node, false)
	})
}

func TestDeriveFiltersTheCorrectionsOfLoad(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		w.put("x", "bad")
		testkit.Must(t, w.open().Close())
		w.put("x", "good")
		w.put("y", "!")
		w.wantWell(w.open(deriveStamps("!").Option(), w.hooks()), "good")
	})
}

func TestDeriveInAProjection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key, disk := tallyv1fold.CounterKey{Group: "g", Name: "n"}, foldtest.Disk()
		add := func(tx *tallyv1fold.TallyTx, r tallyv1fold.TallyRecord) error {
			old, _, err := tx.Counter.Get(key)
			return errors.Join(err, tx.Counter.Put(&tallyv1.Counter{Group: "g", Name: "n", Total: old.GetTotal() + r.Value.GetDelta()}))
		}
		shares := fold.Derive(tallyv1fold.CounterDesc, func(c *tallyv1.Counter) (int64, error) { return 100 / c.GetTotal(), nil })
		p := foldtest.OpenProjection(t, tallyv1fold.ProjectTally, add, disk, shares.Option())
		for _, step := range []struct{ delta, share, failures int64 }{{4, 25, 0}, {-4, 0, 1}, {10, 10, 0}} {
			testkit.Must(t, p.Append(testkit.Context(t), &tallyv1.Change{Delta: step.delta}))
			for _, when := range []string{"live", "after a restart"} {
				var listed int64
				for _, err := range p.Tables.Counter.Rejected(t.Context()) {
					testkit.Must(t, err)
					listed++
				}
				share, ok := shares.Get(key)
				_, hasRow := p.Tables.Counter.Peek(key)
				counted := int64(p.Status().Tables[0].RejectedKeys)
				if share != step.share || ok != (step.failures == 0) || !hasRow || listed != step.failures || counted != listed {
					t.Errorf("%+v, %s: Get returns %d, %v; a row: %v; %d listed and %d counted", step, when, share, ok, hasRow, listed, counted)
				}
				testkit.Must(t, p.Close())
				var err error
				p.Projection, err = fold.OpenProjection(testkit.Context(t), p.Stream, "foldtest.memory", tallyv1fold.ProjectTally, add, disk, nodetest.Log(t), shares.Option())
				testkit.Must(t, err)
			}
		}
		testkit.Must(t, p.Close())

		failing := fold.Hooks(tallyv1fold.CounterDesc, func(context.Context, tallyv1fold.CounterRows) error { return errUnusable }, nil)
		for range 2 { // a start that fails must not keep the values in use
			_, err := fold.OpenProjection(testkit.Context(t), p.Stream, "foldtest.memory", tallyv1fold.ProjectTally, add, disk, shares.Option(), failing, nodetest.Log(t))
			if !errors.Is(err, errUnusable) {
				t.Errorf("OpenProjection returns %v", err)
			}
		}
	})
}

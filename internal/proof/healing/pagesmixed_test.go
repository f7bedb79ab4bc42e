package healing

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/testkit"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	pairsv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/pairs/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/pairs/v1/pairsv1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/recipes/v1/recipesv1fold"
	"github.com/typedfold/fold/runtime"
)

// This file tests a fleet of several services or releases, and what a repair leaves. The sleeps are on virtual time.

func TestTheJournalSurvivesARepairFromAPeer(t *testing.T) {
	for name, hasPeer := range map[string]bool{"beside a peer": true, "alone": false} {
		t.Run(name, func(t *testing.T) {
			withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
				dir := f.TempDir()
				db := f.open(dir)
				good := testkit.Value(db.Tables.Item.Put(f.ctx, &lifev1.Item{Group: "a", Id: "0", Stamp: "good"}))
				testkit.Value(db.Tables.Item.Put(f.ctx, &lifev1.Item{Group: "a", Id: "0", Stamp: "spoilt"}))
				testkit.Must(f.T, db.Tables.Item.Delete(f.ctx, itemKey("a", 1)))
				testkit.Must(f.T, db.Close())

				f.put(first, "missed", 1, "")
				f.age()
				f.put(first, "later", 1, "")
				if !hasPeer {
					testkit.Must(f.T, first.Close())
				}
				db = f.open(dir)
				testkit.Must(f.T, db.Sync(f.ctx))
				f.wantServed(db, "missed", hasPeer)

				// A dry run, since a node that is alone writes over no unconfirmed row.
				back := fold.RevertOptions{ToRevision: runtime.Seq(good.Seq()), DryRun: !hasPeer}
				reverted, err := db.Tables.Item.Revert(f.ctx, lifev1fold.ItemByGroup("a"), back)
				want := []lifev1fold.ItemKey{itemKey("a", 0), itemKey("a", 1)}
				if !slices.Equal(reverted.Restored, want) || err != nil {
					f.Errorf("Revert returns %+v and %v, want it to restore %v", reverted, err, want)
				}
			})
		})
	}
}

func TestARevertLeavesWhatAPeerHasSent(t *testing.T) {
	for _, kind := range []string{"new node", "returning node"} {
		t.Run(kind, func(t *testing.T) {
			withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
				dir := f.TempDir()
				if kind == "returning node" {
					testkit.Must(f.T, f.open(dir).Close())
				}
				testkit.Value(first.Tables.Item.Put(f.ctx, &lifev1.Item{Group: "a", Id: "0", Stamp: "good"}))
				testkit.Must(f.T, first.Tables.Item.Delete(f.ctx, itemKey("a", 1)))
				f.put(first, "missed", 1, "")
				f.age()

				db := f.open(dir)
				testkit.Must(f.T, db.Sync(f.ctx))
				f.wantServed(db, "missed", true)
				bad := testkit.Value(db.Tables.Item.Put(f.ctx, &lifev1.Item{Group: "a", Id: "2", Stamp: "spoilt"}))

				back := fold.RevertOptions{ToRevision: runtime.Seq(bad.Seq() - 1), DryRun: true}
				reverted, err := db.Tables.Item.Revert(f.ctx, lifev1fold.ItemAll(), back)
				want := []lifev1fold.ItemKey{itemKey("a", 2)}
				if !slices.Equal(reverted.Restored, want) || len(reverted.Deleted) > 0 || err != nil {
					f.Errorf("Revert returns %+v and %v, want it to restore only %v", reverted, err, want)
				}
			})
		})
	}
}

// Items have a secret, whose earlier values a gap erases, so this test has another table.
func TestARevertToBeforeAGapUndoesWhatAPeerHasSent(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, _ *itemDB) {
		dir := f.TempDir()
		away, peer := openIn(f, dir, pairsv1fold.Edge), openIn(f, f.TempDir(), pairsv1fold.Edge)
		both := []pairsv1fold.LeftKey{{ID: "0"}, {ID: "1"}}
		testkit.Value(away.Tables.Left.Put(f.ctx, &pairsv1.Left{Id: "0"}))
		good := testkit.Value(away.Tables.Left.Put(f.ctx, &pairsv1.Left{Id: "1"}))
		testkit.Must(f.T, away.Close())
		time.Sleep(time.Second)
		inGap := time.Now()
		time.Sleep(time.Second)
		testkit.Value(peer.Tables.Left.Put(f.ctx, &pairsv1.Left{Id: "0", Stamp: "spoilt"}))
		testkit.Must(f.T, peer.Tables.Left.Delete(f.ctx, both[1]))
		f.age()

		db := openIn(f, dir, pairsv1fold.Edge)
		testkit.Must(f.T, db.Sync(f.ctx))
		for _, c := range []struct {
			back   fold.RevertOptions
			unsure []pairsv1fold.LeftKey
		}{
			{fold.RevertOptions{ToRevision: runtime.Seq(good.Seq()), DryRun: true}, nil},
			{fold.RevertOptions{To: inGap, DryRun: true}, both},
		} {
			got, err := db.Tables.Left.Revert(f.ctx, pairsv1fold.LeftAll(), c.back)
			if !slices.Equal(got.Restored, both) || !slices.Equal(got.Unsure, c.unsure) || err != nil {
				f.Errorf("Revert returns %+v and %v, want it to restore %v, with %v unsure", got, err, both, c.unsure)
			}
		}
	})
}

func TestARevertToAfterAGapLeavesARowThatAPeerHasRemovedLate(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		dir, peerDir := f.TempDir(), f.TempDir()
		peer := f.open(peerDir)
		testkit.Must(f.T, f.open(dir).Close())
		testkit.Must(f.T, first.Tables.Item.Delete(f.ctx, itemKey("a", 0)))
		f.age()
		f.put(first, "b", 1, "")
		testkit.Must(f.T, errors.Join(peer.Sync(f.ctx), peer.Close(), first.Close()))

		db := f.open(dir)
		testkit.Must(f.T, db.Sync(f.ctx))
		f.put(db, "good", 1, "")
		bad := testkit.Value(db.Tables.Item.Put(f.ctx, &lifev1.Item{Group: "good", Id: "0", Stamp: "spoilt"}))
		f.wantServed(db, "a", true)
		f.open(peerDir)
		time.Sleep(time.Minute)
		f.wantServed(db, "a", false)

		back := fold.RevertOptions{ToRevision: runtime.Seq(bad.Seq() - 1), DryRun: true}
		got, err := db.Tables.Item.Revert(f.ctx, lifev1fold.ItemAll(), back)
		if want := []lifev1fold.ItemKey{itemKey("good", 0)}; !slices.Equal(got.Restored, want) || err != nil {
			f.Errorf("Revert returns %+v and %v, want it to restore only %v", got, err, want)
		}
	})
}

func TestARevertRevivesNoRowThatWasPurgedBeforeTheJournalBegan(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		testkit.Must(f.T, first.Close())
		staleDir, betterDir, purged := f.TempDir(), f.TempDir(), pairsv1fold.LeftKey{ID: "purged"}
		stale, better := openIn(f, staleDir, pairsv1fold.Edge), openIn(f, betterDir, pairsv1fold.Edge)
		testkit.Value(stale.Tables.Left.Put(f.ctx, &pairsv1.Left{Id: purged.ID}))
		testkit.Must(f.T, errors.Join(better.Sync(f.ctx), stale.Close()))
		testkit.Must(f.T, better.Tables.Left.Delete(f.ctx, purged, fold.Purge()))
		f.age()
		testkit.Must(f.T, better.Close())

		openIn(f, staleDir, pairsv1fold.Edge)
		time.Sleep(time.Minute)
		db := openIn(f, f.TempDir(), pairsv1fold.Edge)
		wantServed := func(want bool) {
			if _, got, err := db.Tables.Left.Get(f.ctx, purged); got != want || err != nil {
				f.Fatalf("the purged row is served: %t (%v), want %t", got, err, want)
			}
		}
		wantServed(true)
		good := testkit.Value(db.Tables.Left.Put(f.ctx, &pairsv1.Left{Id: "other"}))
		testkit.Value(db.Tables.Left.Put(f.ctx, &pairsv1.Left{Id: "other", Stamp: "spoilt"}))
		openIn(f, betterDir, pairsv1fold.Edge)
		time.Sleep(time.Minute)
		wantServed(false)

		back := fold.RevertOptions{ToRevision: runtime.Seq(good.Seq()), DryRun: true}
		got, _ := db.Tables.Left.Revert(f.ctx, pairsv1fold.LeftAll(), back) // the error reports the erased row
		if want := []pairsv1fold.LeftKey{{ID: "other"}}; !slices.Equal(got.Restored, want) {
			f.Errorf("Revert returns %+v, want it to restore only %v", got, want)
		}
	})
}

// The other service drops the rows of one of its tables, so it gets each question besides the node that has the items.
func TestANodeOfAnotherServiceDeniesNoEvictedRow(t *testing.T) {
	otherService := runtime.NewSchema("recipes", func(b *runtime.Binder) struct{} {
		runtime.BindTable(b, recipesv1fold.NoteDesc)
		runtime.BindTable(b, recipesv1fold.RouteDesc)
		return struct{}{}
	})
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		other := openIn(f, f.TempDir(), otherService, onEdge)
		f.age()
		log := testkit.Value(core.Follower(other.Fold).Log().Info(f.ctx))
		nodes := core.Follower(other.Fold).Log().(bulk.Bucket).Bulk().(kept.Nodes)
		ask := nodes.Asker(log, []string{"item.{group}.{id}"})
		questions := []kept.Question{{Prefix: "item.a."}, {Keys: []string{"item.a.0", "item.a.1", "item.a.2"}}}
		wantTold := func(who string) {
			for _, q := range questions {
				q.Old = kept.SurelyEvicted(log)
				if answer, err := ask(f.ctx, &q); len(answer.Rows) != 3 || err != nil {
					f.Fatalf("%s: the answer to %+v has %d rows and the error %v, want 3 and none",
						who, q, len(answer.Rows), err)
				}
			}
		}

		wantTold("both services")
		testkit.Must(f.T, first.Close())
		wantTold("only the other service")
		f.begin(f.TempDir()).wantReleased(3)
	})
}

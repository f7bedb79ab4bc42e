package healing

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
)

// This file tests the rollout of a release that rejects rows. The sleeps are on virtual time.

// rejecting returns the option of a release that rejects the items of some groups, unless they are corrected.
func rejecting(groups ...string) fold.Option {
	return fold.Derive(lifev1fold.ItemDesc, func(item *lifev1.Item) (bool, error) {
		if slices.Contains(groups, item.GetGroup()) && item.GetStamp() != "corrected" {
			return false, errors.New("too lax")
		}
		return true, nil
	}).Option()
}

// withGroups runs a test whose first node accepts 3 rows of group a, 9 of b, 10 of c, and 20 of d.
func withGroups(t *testing.T, test func(f *plainFleet, first *itemDB)) {
	withLastingRows(t, fold.Join("first", nil), func(f *plainFleet, first *itemDB) {
		for group, rows := range map[string]int{"b": 9, "c": 10, "d": 20} {
			f.put(first, group, rows, "")
		}
		time.Sleep(time.Minute)
		test(f, first)
	})
}

// withAcceptingStore runs a test with the directory of a store that has accepted those rows, while no peer runs.
func withAcceptingStore(t *testing.T, test func(f *plainFleet, dir string)) {
	withGroups(t, func(f *plainFleet, first *itemDB) {
		dir := f.TempDir()
		testkit.Must(f.T, errors.Join(f.open(dir).Close(), first.Close()))
		test(f, dir)
	})
}

// wantStart starts a node, checks how many rows keep it from being ready, and closes it.
func (f *plainFleet) wantStart(dir string, lost uint64, opts ...fold.Option) {
	f.Helper()
	db := f.open(dir, opts...)
	time.Sleep(time.Minute)
	f.wantLost(db.Node, lost)
	testkit.Must(f.T, db.Close())
}

func (f *plainFleet) wantLost(db *fold.Node, want uint64) {
	f.Helper()
	var got uint64
	for _, table := range db.Status().Tables {
		got += table.NewlyRejected
	}
	if got != want {
		f.Errorf("%d rows are newly rejected, want %d", got, want)
	}
	f.wantReady(db, want == 0)
}

func TestAStricterReleaseIsNotReady(t *testing.T) {
	withAcceptingStore(t, func(f *plainFleet, dir string) {
		f.wantStart(dir, 20, rejecting("d"))
		f.wantStart(dir, 20, rejecting("d")) // a restart ends nothing
		f.wantStart(dir, 0)                  // a rollback does
		f.wantStart(dir, 13, rejecting("a", "c"))
	})
}

func TestAReleaseThatRejectsFewRowsIsReady(t *testing.T) {
	withAcceptingStore(t, func(f *plainFleet, dir string) {
		f.wantStart(dir, 0, rejecting("c"))
		f.wantStart(dir, 0, rejecting("b", "c")) // the first loss no longer counts
	})
}

func TestADeliberateTighteningIsReady(t *testing.T) {
	withAcceptingStore(t, func(f *plainFleet, dir string) {
		allow := fold.AllowRejectedRows(lifev1fold.ItemDesc)
		f.wantStart(dir, 20, rejecting("d"))
		f.wantStart(dir, 0, rejecting("d"), allow)
		f.wantStart(dir, 0, rejecting("d"))
		f.wantStart(dir, 0, rejecting("a", "b", "c", "d"), allow)
	})
}

func TestCorrectedRowsMakeAStricterReleaseReadyForGood(t *testing.T) {
	withAcceptingStore(t, func(f *plainFleet, dir string) {
		db := f.open(dir, rejecting("d"))
		stampAll := func(stamp string) {
			for id := range 20 {
				f.putRaw(fmt.Sprint("item.d.", id), `{"stamp":"`+stamp+`"}`)
			}
			time.Sleep(time.Minute)
		}
		f.wantLost(db.Node, 20)
		stampAll("corrected")
		f.wantLost(db.Node, 0)
		stampAll("of a bad import")
		f.wantLost(db.Node, 0)
		testkit.Must(f.T, db.Close())
		f.wantStart(dir, 0, rejecting("d"))
	})
}

func TestAHooksRejectionsDoNotCountAgainstAnotherService(t *testing.T) {
	withGroups(t, func(f *plainFleet, _ *itemDB) {
		dir := f.TempDir()
		f.wantStart(dir, 0, rejecting("d"))
		f.wantStart(dir, 0, rejecting("d"))
		f.wantStart(f.TempDir(), 0, rejecting("d"), fold.Scope("item.a.", "item.d."))
	})
}

package healing

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/node/peers"
	"github.com/typedfold/fold/internal/testkit"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/recipes/v1/recipesv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// This file tests that a new store waits for no rows that it need not wait for, and trusts no peer that it must not.
// The sleeps are on virtual time.

// withBucket runs a test on a new bucket with a roster. Its first node has the options.
func withBucket(t *testing.T, c fold.BucketConfig, test func(f *plainFleet, first *itemDB), opts ...fold.Option) {
	natstest.Virtual(t, func(t *testing.T) {
		f := &plainFleet{T: t, ctx: testkit.Within(t, 5*time.Hour), server: natstest.New(t)}
		f.js = testkit.Value(jetstream.New(f.connect()))
		test(f, f.open(t.TempDir(), append(opts, fold.Join("first", nil), fold.CreateBucket(c))...))
	})
}

func (f *plainFleet) giveUp() {
	log := testkit.Value(testkit.Value(natskv.Bind(f.ctx, f.js, "edge", natskv.BucketConfig{})).Info(f.ctx))
	testkit.Must(f.T, testkit.Value(peers.ReadMarked(f.ctx, f.js, log)).GiveUp(f.ctx, log.Last))
}

func (f *plainFleet) wantDoubt(db *itemDB, want bool) {
	f.Helper()
	if owed := db.Status().Owed; strings.Contains(owed, "listing") != want {
		f.Errorf("the pending audit is %q; want a doubt about evicted rows: %t", owed, want)
	}
}

func TestRowsThatReturnAfterTheyWereGivenUpAreMarkedAgain(t *testing.T) {
	withMarkedRows(t, func(f *plainFleet, keeper *itemDB, dir string) {
		testkit.Must(f.T, keeper.Close())
		f.giveUp()
		f.wantMarkers()

		keeper = f.open(dir)
		time.Sleep(time.Minute)
		testkit.Must(f.T, keeper.Close())
		waiting := f.begin(f.TempDir())
		waiting.wantWaiting(lackTexts...)

		f.giveUp()
		waiting.wantReleased(0)
	})
}

func TestANodeThatStopsRightAfterItsRowsWereWrittenLeavesNoMarker(t *testing.T) {
	withMarkedRows(t, func(f *plainFleet, keeper *itemDB, _ string) {
		f.put(keeper, "a", 3, "")
		testkit.Must(f.T, keeper.Close())
		f.wantMarkers()
	})
}

func TestANearlyFullBucketThatHasEvictedNothingHoldsNoNodeBack(t *testing.T) {
	config := fold.BucketConfig{MaxBytes: 1 << 20, DiscardOld: true, MaxValueSize: 4096}
	withBucket(t, config, func(f *plainFleet, first *itemDB) {
		for range 2 {
			f.put(first, "a", 385, strings.Repeat("x", 2000))
			time.Sleep(5 * time.Minute)
		}
		f.wantMarkers("item.*.*")
		testkit.Must(f.T, first.Close())
		f.begin(f.TempDir()).wantReleased(385)
	})
}

func TestAJobWithoutAScopeWidensNoMarker(t *testing.T) {
	withBucket(t, fold.BucketConfig{MaxAge: keptAge}, func(f *plainFleet, tenant *itemDB) {
		f.put(tenant, "a", 3, "")
		for range 2 {
			f.age()
			job := f.begin("", fold.InMemory()).wantReleased(3)
			time.Sleep(5 * time.Second)
			testkit.Must(f.T, job.Close())
			f.put(tenant, "a", 1, "")
		}
		f.age()
		f.begin(f.TempDir(), fold.Scope("item.b.")).wantReleased(0)
	}, fold.Scope("item.a."))
}

func TestAPeerThatLagsHoldsNoNodeBackForGood(t *testing.T) {
	var isSlow atomic.Bool
	slowHook := fold.Follow(func(context.Context, fold.Changes) error {
		if isSlow.Load() {
			time.Sleep(3 * time.Second)
		}
		return nil
	}, lifev1fold.ItemDesc)

	withBucket(t, fold.BucketConfig{MaxAge: 720 * time.Hour}, func(f *plainFleet, _ *itemDB) {
		f.putRaw("item.b.0", "{}")
		isSlow.Store(true)
		defer isSlow.Store(false)
		for i := range 1000 {
			f.putRaw(fmt.Sprint("item.b.", i), "{}")
		}
		waiting := f.begin(f.TempDir())
		time.Sleep(90 * time.Second)
		select {
		case <-waiting.opened:
		default:
			f.Fatal("Open still waits for a peer that lags, want it to return")
		}
		waiting.wantReleased(1000)
	}, slowHook, func(c *fold.Config) { c.Batch.Max = 10 })
}

func TestAToolThatListensToAllSubjectsCastsNoDoubtOnAYoungBucket(t *testing.T) {
	withBucket(t, fold.BucketConfig{MaxAge: 720 * time.Hour}, func(f *plainFleet, first *itemDB) {
		f.put(first, "a", 3, "")
		f.put(first, "a", 3, "")
		testkit.Must(f.T, first.Close())
		testkit.Value(f.connect().Subscribe(">", func(*nats.Msg) {}))
		f.wantDoubt(f.begin(f.TempDir()).wantReleased(3), false)
	})
}

func TestANodeThatAdoptsNewBucketsMayRefillOne(t *testing.T) {
	withBucket(t, fold.BucketConfig{}, func(f *plainFleet, reader *itemDB) {
		f.put(reader, "a", 3, "")
		f.recreate()
		adopts := func(c *fold.Config) { c.Repair.AdoptNewLog = true }
		f.put(f.begin("", fold.InMemory(), adopts).wantReleased(0), "a", 4, "")
		time.Sleep(time.Minute)
		f.wantRows(reader, 4)
	}, fold.InMemory())
}

func TestAFailingHookStopsNoCreateOnABucketThatNeverEvicts(t *testing.T) {
	withBucket(t, fold.BucketConfig{}, func(f *plainFleet, first *itemDB) {
		f.put(first, "a", 3, "")
		var isFailing atomic.Bool
		hook := fold.Follow(func(context.Context, fold.Changes) error {
			if isFailing.Load() {
				return errors.New("the backend is down")
			}
			return nil
		}, lifev1fold.ItemDesc)

		f.server.Stop()
		nc := testkit.Value(f.server.Connect(nats.MaxReconnects(-1), nats.RetryOnFailedConnect(true)))
		defer nc.Close()
		db := testkit.Value(fold.Open(f.ctx, nc, "", lifev1fold.Edge, fold.InMemory(), fold.AllowEmptyStart(), hook,
			fold.Logger(testkit.Logger(f.T, "a node")), onVirtualTime))
		defer func() { testkit.Must(f.T, db.Close()) }()
		isFailing.Store(true)
		defer isFailing.Store(false)
		testkit.Must(f.T, f.server.Restart())
		time.Sleep(time.Minute)

		_, err := db.Tables.Item.Create(f.ctx, &lifev1.Item{Group: "b", Id: "0"})
		if !errors.As(err, new(*fold.WrittenError)) {
			f.Errorf("Create returns %v, want a stored write that the node has not applied", err)
		}
	})
}

// keepsAndDrops is another service, with a table that keeps its rows and one that drops them.
var keepsAndDrops = runtime.NewSchema("recipes", func(b *runtime.Binder) struct{} {
	runtime.BindTable(b, recipesv1fold.NoteDesc)
	runtime.BindTable(b, recipesv1fold.RouteV2Desc)
	return struct{}{}
})

func TestAnotherServiceThatHasMissedADeletePassesNoDeletedRowOn(t *testing.T) {
	withMarkedRows(t, func(f *plainFleet, keeper *itemDB, dir string) {
		otherDir := f.TempDir()
		testkit.Must(f.T, openIn(f, otherDir, keepsAndDrops, onEdge).Close())
		testkit.Must(f.T, keeper.Tables.Item.Delete(f.ctx, itemKey("a", 0)))
		f.age()
		testkit.Must(f.T, keeper.Close())

		openIn(f, otherDir, keepsAndDrops, onEdge)
		time.Sleep(30 * time.Second)
		keeper = f.open(dir)
		time.Sleep(10 * time.Minute)
		testkit.Must(f.T, keeper.Close())
		f.begin(f.TempDir()).wantReleased(2)
	})
}

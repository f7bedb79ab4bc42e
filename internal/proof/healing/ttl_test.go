package healing

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
)

// The sleeps in this file are on virtual time.

// allowTTLs changes the bucket, and gives its nodes the time to notice.
func (f *plainFleet) allowTTLs(maxAge time.Duration) {
	config := testkit.Value(f.js.Stream(f.ctx, "KV_edge")).CachedInfo().Config
	config.AllowMsgTTL, config.MaxAge = true, maxAge
	testkit.Value(f.js.UpdateStream(f.ctx, config))
	time.Sleep(2 * time.Minute)
}

func (f *plainFleet) putWithTTL(db *itemDB, group string, ttl time.Duration) {
	testkit.Value(db.With(fold.WithTTL(ttl)).Item.Put(f.ctx, &lifev1.Item{Group: group, Id: "0"}))
}

func (f *plainFleet) wantServed(db *itemDB, group string, want bool) {
	f.Helper()
	if _, got, err := db.Tables.Item.Get(f.ctx, itemKey(group, 0)); got != want || err != nil {
		f.Errorf("the row %s.0 is served: %t (%v), want %t", group, got, err, want)
	}
}

func TestARowEndsWithItsTTLButOutlivesTheMaxAge(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, db *itemDB) {
		f.allowTTLs(keptAge)
		f.putWithTTL(db, "ends", 5*time.Second)
		f.putWithTTL(db, "renewed", 5*time.Second)
		f.put(db, "renewed", 1, "")
		time.Sleep(4 * time.Second)
		f.wantServed(db, "ends", true)

		time.Sleep(11 * time.Second)
		f.wantServed(db, "ends", false)
		f.age()
		f.wantServed(db, "renewed", true)
		f.wantServed(db, "a", true)
	})
}

func TestAStoppedNodeLosesOnlyTheRowsThatHaveEnded(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, other *itemDB) {
		home := f.TempDir()
		db := f.open(home)
		f.age() // the max age evicts the rows of the group a
		f.allowTTLs(0)
		for _, group := range []string{"stays", "late"} {
			f.put(db, group, 1, "")
		}
		f.putWithTTL(db, "known", time.Minute)
		testkit.Must(f.T, db.Close())

		f.putWithTTL(other, "late", time.Second)
		testkit.Must(f.T, other.Close())
		time.Sleep(2 * time.Minute)

		db = f.open(home)
		f.wantServed(db, "known", false)
		time.Sleep(15 * time.Second)
		f.wantServed(db, "late", false)
		f.wantServed(db, "stays", true)
		f.wantServed(db, "a", true)
	})
}

func TestMutateKeepsADeadline(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, db *itemDB) {
		f.allowTTLs(0)
		touch := func(item *lifev1.Item, _ bool) (*lifev1.Item, error) {
			item.Stamp += "+"
			return item, nil
		}
		f.putWithTTL(db, "busy", 30*time.Second)
		f.putWithTTL(db, "confirmed", 30*time.Second)
		testkit.Value(db.With(fold.WithTTL(0)).Item.Mutate(f.ctx, itemKey("confirmed", 0), touch))
		for range 95 { // whole seconds would let the deadline drift
			time.Sleep(300 * time.Millisecond)
			testkit.Value(db.Tables.Item.Mutate(f.ctx, itemKey("busy", 0), touch))
		}
		f.wantServed(db, "busy", true)

		time.Sleep(3 * time.Second)
		bucket := testkit.Value(f.js.KeyValue(f.ctx, "edge"))
		if _, err := bucket.Get(f.ctx, itemKey("busy", 0).String()); err != jetstream.ErrKeyNotFound {
			f.Errorf("after its deadline, a read of the row returns %v, want %v", err, jetstream.ErrKeyNotFound)
		}
		time.Sleep(10 * time.Second)
		f.wantServed(db, "busy", false)
		f.wantServed(db, "confirmed", true)
	})
}

package runtime_test

import (
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/testkit"
	indexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

type (
	storeByInterface  struct{ store.Store }
	storeByType       struct{ *pebblestore.Store }
	bucketByInterface struct{ kv.Bucket }
	bucketByType      struct{ *natskv.Bucket }
)

func TestAFoldSaysWhatAWrapperHides(t *testing.T) {
	const purged, fence = "purged values stay in the files", "writes without a token ignore"
	for name, c := range map[string]struct {
		wrap func(*pebblestore.Store, *natskv.Bucket) (store.Store, kv.Bucket)
		want string
	}{
		"no wrapper": {func(s *pebblestore.Store, b *natskv.Bucket) (store.Store, kv.Bucket) { return s, b }, ""},
		"concrete types": {func(s *pebblestore.Store, b *natskv.Bucket) (store.Store, kv.Bucket) {
			return storeByType{s}, bucketByType{b}
		}, ""},
		"a store's interface": {func(s *pebblestore.Store, b *natskv.Bucket) (store.Store, kv.Bucket) {
			return storeByInterface{s}, b
		}, purged},
		"a bucket's interface, twice": {func(s *pebblestore.Store, b *natskv.Bucket) (store.Store, kv.Bucket) {
			return s, &bucketByInterface{bucketByInterface{b}}
		}, fence},
	} {
		t.Run(name, func(t *testing.T) {
			bucket := rig.OpenBucket(t, rig.Connect(t, natstest.New(t).URL(), natskv.ConnectOptions{}), natskv.BucketConfig{})
			s, b := c.wrap(testkit.Value(pebblestore.Open(t.TempDir(), pebblestore.Options{Durability: pebblestore.None})), bucket)
			logged := testkit.NewLog(t, "the fold")
			tb := rig.Start(t, b, s, rig.StartOptions{Fold: runtime.Options{Logger: slog.New(slog.NewTextHandler(logged, nil))}})
			rev := testkit.Value(b.Put(testkit.Context(t), rig.RouteKey("t", "a").String(), []byte(rig.Marshal(t, rig.Route("t", "a", "n1"))), kv.PutOptions{}))
			rig.WaitApplied(t, tb, rev)
			rig.WantRoute(t, tb, "t", "a", "n1")

			warnings := strings.Count(logged.String(), "a wrapper hides")
			if warnings != min(len(c.want), 1) || !strings.Contains(logged.String(), c.want) {
				t.Errorf("%d warnings, want one about %q or else none", warnings, c.want)
			}
			if erases := capability.Of(s).Erasures != nil; erases == (c.want == purged) {
				t.Errorf("the store erases purged values: %v", erases)
			}
		})
	}
}

// countingStore counts the reads of rows.
type countingStore struct {
	*pebblestore.Store
	rows atomic.Int32
}

func (s *countingStore) Snapshot() (store.Snapshot, error) {
	snap, err := s.Store.Snapshot()
	if err != nil {
		return nil, err
	}
	return countingSnapshot{snap.(*pebblestore.Snapshot), s}, nil
}

type countingSnapshot struct {
	*pebblestore.Snapshot
	of *countingStore
}

func (s countingSnapshot) Get(key []byte, v *store.Value) (bool, error) {
	if key[0] == byte(store.SpaceData) {
		s.of.rows.Add(1)
	}
	return s.Snapshot.Get(key, v)
}

// A wrapper may decrypt what it reads, so the row file must not answer in its place.
func TestLookupsReadThroughAWrappedStore(t *testing.T) {
	log := rig.NewLog()
	rig.SetHost(t, log, &indexedv1.Host{Region: "eu", Name: "a", Cert: []byte("cert")})
	s := &countingStore{Store: testkit.Value(pebblestore.Open(t.TempDir(), pebblestore.Options{Durability: pebblestore.None}))}
	tb := rig.MustStartIndexed(t, log, s, runtime.Options{})
	tb.CaughtUp(t, log)
	testkit.Must(t, s.Settle(testkit.Context(t)))
	if file, _ := capability.Groups(s.Store); file == nil {
		t.Fatal("the store has no row file with groups")
	}
	before := s.rows.Load()
	row, ok, err := tb.Hosts.GetByCert(testkit.Context(t), []byte("cert"))
	if err != nil || !ok || row.Key.Name != "a" || s.rows.Load() == before {
		t.Errorf("got %v, %v and %v after %d reads of the wrapper", row, ok, err, s.rows.Load()-before)
	}
}

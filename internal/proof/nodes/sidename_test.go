package nodes

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/testkit"
	naturalv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// The sleeps in this file are on virtual time.

// openSites opens a node of package nodetest's schema on a bucket of the site's server.
func (s *site) openSites(dir, bucket string, opts ...fold.Option) *nodetest.DB {
	opts = append(opts, nodetest.NoBallast, nodetest.Log(s.t), func(c *fold.Config) {
		c.HTTP.NoSocket = true
		c.BucketName = bucket
	})
	opts = append(opts, fold.KeepEvictedRows())
	db, err := fold.Open(s.t.Context(), s.connect(), dir, naturalv1fold.Test, opts...)
	testkit.Must(s.t, err)
	s.t.Cleanup(func() { testkit.Must(s.t, db.Close()) })
	return db
}

// sideBucket creates a side bucket of the bucket "hub", and returns it.
func (s *site) sideBucket(k sidebucket.Kind) *natskv.Bucket {
	testkit.Value(sidebucket.Of(s.js, "hub", natsperm.Request).Ensure(s.t.Context(), k))
	return testkit.Value(natskv.Bind(s.t.Context(), s.js, k.Bucket("hub"), natskv.BucketConfig{}))
}

// lastingProblems returns the texts of a node's problems, once its tasks have had time to look.
func lastingProblems(db *nodetest.DB) (texts []string) {
	time.Sleep(2 * time.Minute)
	for _, p := range db.Handler().Report().Folds[0].Problems {
		// The side bucket's own records match no table, and the disk that the test runs on may be low.
		if p.Alert != "FoldUnmatched" && p.Alert != "FoldDiskLow" {
			texts = append(texts, p.Text)
		}
	}
	return texts
}

func wantSideRefusal(t *testing.T, call string, err error) {
	t.Helper()
	if !errors.Is(err, kv.ErrUnsupported) || !strings.Contains(err.Error(), `side bucket of bucket "hub"`) {
		t.Errorf("%s returns %v, want a refusal that names the bucket hub", call, err)
	}
}

func TestANewNodeStoresNoRowsInASideBucket(t *testing.T) {
	for _, k := range []sidebucket.Kind{sidebucket.Roster, sidebucket.Heartbeats, sidebucket.Permit, sidebucket.Turns, sidebucket.Manifests} {
		onSite(t, 1, func(t *testing.T, s *site) {
			ctx, dir, bucket := t.Context(), t.TempDir(), s.sideBucket(k)
			testkit.Value(bucket.Put(ctx, "record", []byte("{}"), kv.PutOptions{}))

			for range 2 { // a restart gives it no right to write
				db := s.openSites(dir, bucket.Name(), nodetest.Create)
				sites := db.Tables.Site
				_, err := sites.Put(ctx, nodetest.Shop)
				wantSideRefusal(t, "Put", err)

				batch := db.NewBatch()
				sites.PutIn(batch, nodetest.Shop)
				wantSideRefusal(t, "Commit", batch.Commit(ctx))

				plan, err := sites.Plan(ctx, []*naturalv1.Site{nodetest.Site(1), nodetest.Site(2)})
				if err == nil {
					_, err = plan.Apply(ctx)
				}
				wantSideRefusal(t, "a plan", err)

				if got := lastingProblems(db); got != nil {
					t.Errorf("a node without rows reports %q, want nothing", got)
				}
				testkit.Must(t, db.Close())
			}
			if got := testkit.Value(bucket.Info(ctx)).Messages; got != 1 {
				t.Errorf("bucket %s has %d messages, want only its own record", bucket.Name(), got)
			}
		})
	}
}

func TestANodeWithRowsFromASideBucketGoesOnAndReportsIt(t *testing.T) {
	onSite(t, 1, func(t *testing.T, s *site) {
		ctx, dir, bucket := t.Context(), t.TempDir(), s.sideBucket(sidebucket.Roster)
		unguarded := s.openSites(t.TempDir(), "hub-fleet", func(c *fold.Config) { // like a node of an earlier release
			c.Buckets = func(string, fold.BucketConfig, bool) (kv.Bucket, error) { return bucket, nil }
		})
		testkit.Value(unguarded.Tables.Site.Put(ctx, nodetest.Shop))

		reader := s.openSites(dir, "hub-fleet")
		nodetest.WantShop(t, reader, true)
		testkit.Must(t, reader.Close())

		db := s.openSites(dir, "hub-fleet")
		testkit.Value(db.Tables.Site.Put(ctx, nodetest.Site(1)))
		if got := lastingProblems(db); len(got) != 1 || !strings.Contains(got[0], `removing "hub" also deletes`) {
			t.Errorf("the node reports %q, want the danger of removing hub", got)
		}

		// A new node may remove the rows.
		testkit.Must(t, s.openSites(t.TempDir(), "hub-fleet").Tables.Site.Delete(ctx, nodetest.ShopKey))

		config := testkit.Value(s.js.Stream(ctx, "KV_hub-fleet")).CachedInfo().Config
		config.Description = "rows"
		testkit.Value(s.js.UpdateStream(ctx, config))
		if got := lastingProblems(db); got != nil {
			t.Errorf("with another description the node reports %q, want nothing", got)
		}
	})
}

func TestABucketThatOnlyHasTheNameOfASideBucketTakesRows(t *testing.T) {
	onSite(t, 1, func(t *testing.T, s *site) {
		// The second has a description that was copied from a side bucket.
		copied := jetstream.KeyValueConfig{Bucket: "copy", Description: "The nodes that follow bucket hub"}
		testkit.Value(s.js.CreateKeyValue(t.Context(), copied))

		for _, bucket := range []string{"hub-fleet", "copy"} {
			db := s.openSites(t.TempDir(), bucket, nodetest.Create)
			testkit.Value(db.Tables.Site.Put(t.Context(), nodetest.Shop))
			if got := lastingProblems(db); got != nil {
				t.Errorf("a node of %s reports %q, want nothing", bucket, got)
			}
		}
	})
}

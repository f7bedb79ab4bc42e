package nodes

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/fleet"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

func putSiteRange(t *testing.T, db *nodetest.DB, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		testkit.Value(db.Tables.Site.Put(t.Context(), nodetest.Site(i)))
	}
}

// refillSites writes without a node, since a new one would wait for the rows of the earlier bucket.
func refillSites(t *testing.T, s *natstest.Server, from, to int) {
	t.Helper()
	js := testkit.Value(jetstream.New(nodetest.Connect(t, s)))
	bucket := testkit.Value(natskv.Bind(t.Context(), js, "test", natskv.BucketConfig{}))
	for i := from; i < to; i++ {
		testkit.Value(naturalv1fold.NewSiteWriter(bucket).Put(t.Context(), nodetest.Site(i)))
	}
}

func awaitSites(t *testing.T, db *nodetest.DB, want int) {
	t.Helper()
	testkit.Eventually(t, fmt.Sprint("the node has ", want, " sites"), func() bool {
		return testkit.Value(nodetest.ScanSites(t, db)) == want
	})
}

// The new bucket needs a repair, whose keys are too many for its buffers.
func TestANodeInMemoryTouchesNoFile(t *testing.T) {
	s, ctx, home := natstest.New(t), testkit.Context(t), t.TempDir()
	t.Chdir(home)
	t.Setenv("TMPDIR", filepath.Join(home, "tmp"))
	smallSorts := func(c *fold.Config) { c.Repair.RunBytes = 16 << 10 }
	db := nodetest.Open(t, s, "ignored", fold.InMemory(), nodetest.Create, fold.Join("pod", nil), smallSorts)
	putSiteRange(t, db, 0, 1500)

	js := testkit.Value(jetstream.New(nodetest.Connect(t, s)))
	testkit.Must(t, js.DeleteKeyValue(ctx, "test"))
	testkit.Value(js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "test"}))
	refillSites(t, s, 100, 1500)
	testkit.Eventually(t, "the repair's end", func() bool { return db.Status().Repair != nil && db.Ready() == nil })
	awaitSites(t, db, 1400)

	if files := testkit.Value(os.ReadDir(home)); len(files) > 0 {
		t.Errorf("the node has created %v, want no file", files)
	}
	got := db.Status()
	if !got.Store.InMemory || got.Store.Path != "" || got.Store.DiskBytes != 0 || got.Durable != 0 {
		t.Errorf("the status has the store %+v and the durable revision %d, want nothing on disk",
			got.Store, got.Durable)
	}
}

func TestOpenRefusesWhatNeedsADirectory(t *testing.T) {
	t.Parallel()
	withSource := func(c *fold.Config) { c.Repair.Source = new(artifact.LocalSource) }
	for want, opts := range map[string][]fold.Option{
		"no directory":                   nil,
		"option Overlap needs":           {fold.InMemory(), fold.Overlap()},
		"option Artifacts needs":         {fold.Artifacts(), fold.InMemory()},
		"option Repair.Source needs":     {fold.InMemory(), withSource},
		"InMemory is set together":       {fold.InMemory(), func(c *fold.Config) { c.Store.ReadOnly = true }},
		"which StrictReadiness forbids;": {fold.InMemory(), fold.StrictReadiness(), fold.AllowEmptyStart()},
	} {
		_, err := fold.Open(t.Context(), nil, "", naturalv1fold.Test, append(opts, foldtest.Shared())...)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Open returns %v, want an error with %q", err, want)
		}
	}
}

func TestTheExportOfANodeInMemoryStartsAnother(t *testing.T) {
	t.Parallel()
	ctx, shared, dir := testkit.Context(t), foldtest.Shared(), t.TempDir()
	db := foldtest.Open(t, naturalv1fold.Test, shared, fold.InMemory())
	putSiteRange(t, db, 0, 100)
	testkit.Value(db.Export(ctx, filepath.Join(dir, "first")))
	putSiteRange(t, db, 100, 200)
	testkit.Value(db.Export(ctx, filepath.Join(dir, "export")))

	opts := artifact.Options{Kinds: []store.Kind{pebblestore.Kind()}}
	testkit.Value(artifact.Import(ctx, filepath.Join(dir, "export"), filepath.Join(dir, "store"), opts))
	other, err := fold.Open(ctx, nil, filepath.Join(dir, "store"), naturalv1fold.Test,
		shared, fold.StartAtOnce(), nodetest.NoBallast, nodetest.Log(t))
	testkit.Must(t, err)
	defer func() { testkit.Must(t, other.Close()) }()
	if n := testkit.Value(nodetest.ScanSites(t, other)); n != 200 || !other.Status().Resumed {
		t.Errorf("the new node has %d sites, and has resumed: %v; want 200 from the export", n, other.Status().Resumed)
	}
}

func TestTheStoreInMemoryStaysSmallThroughUpdates(t *testing.T) {
	t.Parallel()
	db := foldtest.Open(t, naturalv1fold.Test, fold.InMemory())
	for range 200 { // writes about 30 MB
		batch := db.NewBatch()
		for i := range 500 {
			db.Tables.Site.PutIn(batch, nodetest.Site(i))
		}
		testkit.Must(t, batch.Commit(t.Context()))
	}
	testkit.Eventually(t, "a store below 6 MB", func() bool { return db.Status().Store.MemoryBytes < 6<<20 })
	changes := 0
	for _, err := range db.Tables.Site.Log(t.Context(), naturalv1fold.SiteAll(), time.Time{}) {
		testkit.Must(t, err)
		changes++
	}
	if changes == 0 || changes > 20_000 {
		t.Errorf("the journal has %d of 100,000 changes, want the last few thousand", changes)
	}
}

func TestANodeInMemoryFollowsANewBucketOnceThatIsRefilled(t *testing.T) {
	t.Parallel()
	s, ctx := natstest.New(t), testkit.Context(t)
	db := nodetest.Open(t, s, "", fold.InMemory(), nodetest.Create)
	putSiteRange(t, db, 0, 5)
	js := testkit.Value(jetstream.New(nodetest.Connect(t, s)))
	testkit.Must(t, js.DeleteKeyValue(ctx, "test"))
	awaitHint(t, db, "create it with fold bucket create")

	testkit.Value(js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "test"}))
	awaitHint(t, db, "write them again, as with fold apply")
	if n := testkit.Value(nodetest.ScanSites(t, db)); n != 5 {
		t.Errorf("beside an empty bucket the node has %d sites, want its 5", n)
	}
	refillSites(t, s, 0, 7)
	awaitSites(t, db, 7)
	testkit.Eventually(t, "the node is ready", func() bool { return db.Ready() == nil })
	putSiteRange(t, db, 12, 13)
}

func awaitHint(t *testing.T, db *nodetest.DB, want string) {
	t.Helper()
	if testkit.Poll(testkit.Context(t), func() bool { return strings.Contains(db.Status().Hint, want) }) != nil {
		t.Fatalf("the hint is %q, want %q", db.Status().Hint, want)
	}
}

func TestAWaitSaysThatReplacedPodsAreForgotten(t *testing.T) {
	t.Parallel()
	s, ctx := natstest.New(t), testkit.Context(t)
	putSiteRange(t, nodetest.Open(t, s, "", fold.InMemory(), nodetest.Create, fold.Join("new", nil)), 0, 1)
	js := testkit.Value(jetstream.New(nodetest.Connect(t, s)))
	nodes := testkit.Value(fleet.Open(ctx, js, "test"))
	testkit.Value(nodes.WaitAll(ctx, fleet.MinNodes(1)))
	for _, forgetAfter := range []time.Duration{0, time.Hour} {
		entry := fmt.Appendf(nil, `{"name":"old","instance":"ABC","forget_after":%d}`, forgetAfter)
		testkit.Value(js.Publish(ctx, "$KV.test-fleet.old", entry))
		var hint string
		testkit.Eventually(t, "a wait that misses only the old pod", func() bool {
			// Real time: only its deadline ends a wait for a missing node.
			report, err := nodes.WaitAll(testkit.Within(t, time.Second))
			hint = fold.Hint(err)
			return len(report.Applied) == 1 && strings.Contains(hint, "missing nodes")
		})
		if want := forgetAfter > 0; strings.Contains(hint, "wait again") != want {
			t.Errorf("with a ForgetAfter of %v the hint is %q; want the advice to wait: %v", forgetAfter, hint, want)
		}
	}
}

package healing

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/node/storedir"
	"github.com/typedfold/fold/internal/testkit"
	naturalv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	tallyv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/internal/testkit/novatest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/fleet"
	"github.com/typedfold/fold/runtime/store"
)

// runningShop returns a node that has the row shop, and its directory.
func runningShop(t *testing.T, opts ...fold.Option) (*natstest.Server, *nodetest.DB, string) {
	t.Parallel()
	s, dir := natstest.New(t), filepath.Join(t.TempDir(), "data")
	db := nodetest.Open(t, s, dir, append(opts, nodetest.Create)...)
	_, err := db.Tables.Site.Put(testkit.Context(t), nodetest.Shop)
	testkit.Must(t, err)
	return s, db, dir
}

func namesLike(dir, pattern string) []string {
	names, _ := filepath.Glob(filepath.Join(dir, pattern)) // the patterns are valid
	return names
}

// wantOnlyHome checks that dir has one store, where every release looks for it.
func wantOnlyHome(t *testing.T, dir string) {
	t.Helper()
	if len(namesLike(dir, "overlap-*")) > 0 || len(namesLike(dir, "marker.manifest.*")) != 1 {
		t.Fatalf("the directory has %v", namesLike(dir, "*"))
	}
}

func onSiteLoad(f func() error) fold.Option {
	return fold.Hooks(naturalv1fold.SiteDesc, func(context.Context, runtime.Rows[naturalv1fold.SiteKey, *naturalv1.Site]) error { return f() }, nil)
}

func TestOverlapWithoutNATSKeepsRowsAndJournal(t *testing.T) {
	s, db, dir := runningShop(t)
	users := filepath.Join(dir, "notes.txt")
	testkit.Must(t, os.WriteFile(users, nil, 0o600))
	before := time.Now()
	testkit.Must(t, db.Tables.Site.Delete(testkit.Context(t), nodetest.ShopKey))
	_, err := db.Tables.Site.Put(testkit.Context(t), nodetest.Site(1))
	testkit.Must(t, err)
	s.Stop()
	for range 4 {
		next := nodetest.Open(t, s, dir, fold.Overlap())
		nodetest.WantShop(t, next, false)
		if got, want := next.Cursor(), db.Cursor(); got != want {
			t.Fatalf("the new process is at %v, the old one at %v", got, want)
		}
		if got, want := storedir.Find(testkit.Context(t), dir), next.Status().Store.Path; got != want {
			t.Errorf("Find returns %s, want %s", got, want)
		}
		testkit.Must(t, db.Close())
		db = next
		if _, err := fold.Open(testkit.Context(t), nodetest.Connect(t, s), dir, naturalv1fold.Test); !errors.Is(err, store.ErrLocked) {
			t.Fatalf("Open without the option returns %v", err)
		}
		if all := namesLike(dir, "overlap-[0-9]*"); len(all) > 2 {
			t.Fatalf("stores pile up: %v", all)
		}
	}
	testkit.Must(t, db.Close())
	wantOnlyHome(t, dir)
	_, err = os.Stat(users)
	testkit.Must(t, err)

	testkit.Must(t, s.Restart())
	db = nodetest.Open(t, s, dir)
	_, err = db.Tables.Site.Revert(testkit.Context(t), naturalv1fold.SiteAll(), fold.RevertOptions{To: before})
	testkit.Must(t, err)
	nodetest.WantShop(t, db, true)
}

func TestOverlapReplacesTheOldProcess(t *testing.T) {
	s, old, dir := runningShop(t, fold.Overlap(), fold.Join("a", nil))
	ctx := testkit.Context(t)
	db := nodetest.Open(t, s, dir, fold.Overlap(), fold.Join("a", nil))
	js, err := jetstream.New(nodetest.Connect(t, s))
	testkit.Must(t, err)
	nodes, err := fleet.Open(ctx, js, "test")
	testkit.Must(t, err)
	rev, err := db.Tables.Site.Put(ctx, nodetest.Site(1))
	testkit.Must(t, err)
	testkit.Eventually(t, "both have joined", func() bool {
		return !old.Status().Fleet.Heartbeat.IsZero() && !db.Status().Fleet.Heartbeat.IsZero()
	})
	if r, err := nodes.WaitAll(ctx); err != nil || len(r.Applied) != 2 {
		t.Errorf("during the overlap, WaitAll returns %v and %v", r, err)
	}
	testkit.Must(t, old.Close())
	_, err = nodes.WaitAll(ctx)
	testkit.Must(t, err)
	report, err := nodes.Wait(ctx, rev)
	testkit.Must(t, err)
	if len(report.Applied) != 1 || report.Applied[0].Name != "a" {
		t.Errorf("report: %+v", report)
	}
	testkit.Eventually(t, "the old store is removed", func() bool { return len(namesLike(dir, "MANIFEST-*")) == 0 })
}

func TestOverlapHasWhatWasDeletedDuringItsStart(t *testing.T) {
	s, old, dir := runningShop(t)
	nodetest.WantShop(t, nodetest.Open(t, s, dir, fold.Overlap(), onSiteLoad(func() error { return old.Tables.Site.Delete(testkit.Context(t), nodetest.ShopKey) })), false)
}

func TestOverlapThatFailsLeavesNothing(t *testing.T) {
	s, _, dir := runningShop(t)
	s.Stop()
	broken := errors.New("broken")
	_, err := fold.Open(testkit.Context(t), nodetest.Connect(t, s), dir, naturalv1fold.Test, fold.Overlap(), nodetest.Log(t), onSiteLoad(func() error { return broken }))
	if !errors.Is(err, broken) {
		t.Fatalf("Open returns %v", err)
	}
	wantOnlyHome(t, dir)
}

func TestOverlapWithAProcessWithoutASocket(t *testing.T) {
	s, _, dir := runningShop(t, func(c *fold.Config) { c.HTTP.NoSocket = true })
	nc := nodetest.Connect(t, s)
	// Real time: the timeout must expire. Open returns ErrLocked after any number of attempts.
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if _, err := fold.Open(ctx, nc, dir, naturalv1fold.Test, fold.Overlap(), nodetest.Log(t)); !errors.Is(err, store.ErrLocked) {
		t.Fatalf("Open returns %v", err)
	}
	wantOnlyHome(t, dir)
}

func TestOverlapsAtOnceWhileTheOldProcessCloses(t *testing.T) {
	s, old, dir := runningShop(t)
	s.Stop()
	nc, dbs, errs := nodetest.Connect(t, s), make([]*nodetest.DB, 3), make([]error, 3)
	var wg sync.WaitGroup
	for i := range dbs {
		wg.Go(func() {
			dbs[i], errs[i] = fold.Open(testkit.Context(t), nc, dir, naturalv1fold.Test, fold.Overlap(), nodetest.Log(t))
		})
	}
	closed := old.Close()
	wg.Wait()
	testkit.Must(t, errors.Join(append(errs, closed)...))
	for _, db := range dbs {
		nodetest.WantShop(t, db, true)
		testkit.Must(t, db.Close())
	}
	wantOnlyHome(t, dir)
}

// Each layout is what a crash leaves at some step. The row is in the stale store only.
func TestRestartAfterAnOverlapGetsTheNewestRows(t *testing.T) {
	s, db, stale := runningShop(t)
	testkit.Must(t, db.Close())
	fresh := t.TempDir()
	db = nodetest.Open(t, s, fresh)
	testkit.Must(t, db.Tables.Site.Delete(testkit.Context(t), nodetest.ShopKey))
	testkit.Must(t, db.Close())
	s.Stop()
	for name, c := range map[string]struct {
		stores map[string]string
		lacks  string
	}{
		"the new process died":      {stores: map[string]string{".": fresh, "overlap-1": stale}},
		"the old process died":      {stores: map[string]string{".": stale, "overlap-1": fresh}},
		"nothing at home":           {stores: map[string]string{"overlap-9": fresh, "overlap-10": stale}},
		"clearing the home":         {stores: map[string]string{".": stale, "overlap-1": fresh}, lacks: "marker.manifest.*"},
		"moving home":               {stores: map[string]string{".": fresh, "overlap-1": fresh}, lacks: "[mM]*"},
		"before the folder is gone": {stores: map[string]string{".": fresh, "overlap-1": fresh}},
		"removing a folder":         {stores: map[string]string{"overlap-2": fresh, "overlap-removed": stale}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for folder, from := range c.stores {
				testkit.Must(t, os.CopyFS(filepath.Join(dir, folder), os.DirFS(from)))
			}
			if c.lacks != "" {
				for _, file := range namesLike(dir, c.lacks) {
					testkit.Must(t, os.Remove(file))
				}
			}
			if found, _ := filepath.Rel(dir, storedir.Find(testkit.Context(t), dir)); c.stores[found] != fresh {
				t.Errorf("Find returns %s", found)
			}
			nodetest.WantShop(t, nodetest.Open(t, s, dir), false)
			wantOnlyHome(t, dir)
		})
	}
}

// Both processes died after a start beside a damaged store. An earlier attempt has left a folder without a store.
func TestRestartAfterAnOverlapKeepsTheSoundStore(t *testing.T) {
	s := newStored(t)
	dir := s.oneTable()
	testkit.Must(t, os.Mkdir(filepath.Join(dir, "overlap-1"), 0o700))
	testkit.Must(t, os.CopyFS(filepath.Join(dir, "overlap-2"), os.DirFS(s.dir)))
	harmRows(t, dir)
	testkit.Must(t, os.WriteFile(filepath.Join(dir, "damage-found"), nil, 0o600))
	testkit.Must(t, s.js.DeleteKeyValue(testkit.Context(t), "test"))
	if n, err := nodetest.ScanSites(t, s.node(dir)); n != storedRows || err != nil {
		t.Fatal(n, err)
	}
	wantOnlyHome(t, dir)
}

func TestOverlapOfAProjection(t *testing.T) {
	t.Parallel()
	const addr = "nova://test/tally"
	ctx, dir := testkit.Context(t), t.TempDir()
	c, err := client.New(novatest.New(t))
	testkit.Must(t, err)
	testkit.Must(t, c.CreateStream(ctx, addr, client.StreamConfig{}))
	stream := tallyv1fold.NewTallyStream(c, addr)
	closeOld := func() error { return nil }
	for i, name := range []string{"a", "b", "c"} {
		_, err = stream.Append(ctx, &tallyv1.Change{Name: name})
		testkit.Must(t, err)
		p, err := fold.OpenProjection(ctx, stream, dir, tallyv1fold.ProjectTally, func(tx *tallyv1fold.TallyTx, r tallyv1fold.TallyRecord) error {
			if r.Value.GetName() < name {
				t.Errorf("process %s applies record %s again", name, r.Value.GetName())
			}
			return tx.Counter.Put(&tallyv1.Counter{Group: "g", Name: r.Value.GetName()})
		}, nodetest.Log(t), nodetest.NoBallast, fold.Overlap())
		testkit.Must(t, errors.Join(err, closeOld()))
		closeOld = p.Close
		testkit.Must(t, p.WaitHydrated(ctx))
		if n, err := p.Tables.Counter.Count(ctx, tallyv1fold.CounterAll()); n != uint64(i+1) || err != nil {
			t.Errorf("process %s has %d rows, %v", name, n, err)
		}
	}
	testkit.Must(t, closeOld())
	wantOnlyHome(t, dir)
}

// deriveHosts fails on a host with any of the characters in unusable.
func deriveHosts(unusable string) *fold.Derived[naturalv1fold.SiteKey, string] {
	return fold.Derive(naturalv1fold.SiteDesc, func(s *naturalv1.Site) (string, error) {
		if strings.ContainsAny(s.GetHost(), unusable) {
			return "", errors.New("unusable")
		}
		return s.GetHost(), nil
	})
}

func TestDeriveInAnOverlapWithoutNATS(t *testing.T) {
	s, db, dir := runningShop(t)
	s.Stop()
	for _, unusable := range []string{".", ""} {
		hosts, usable := deriveHosts(unusable), unusable == ""
		next := nodetest.Open(t, s, dir, fold.Overlap(), hosts.Option())
		nodetest.WantShop(t, db, !usable)
		nodetest.WantShop(t, next, usable)
		if _, ok := hosts.Get(nodetest.ShopKey); ok != usable {
			t.Errorf("Get returns %v, want %v", ok, usable)
		}
		testkit.Must(t, db.Close())
		db = next
	}
}

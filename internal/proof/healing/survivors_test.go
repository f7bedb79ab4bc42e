package healing

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/node/peers"
	"github.com/typedfold/fold/internal/node/permit"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/natskv"
)

// This file tests which survivors hold up a new node. The sleeps are on virtual time.

// wantHolder checks the node for which commands refuse the bucket, or that there is none if its name is "".
func (f *plainFleet) wantHolder(name string) {
	f.Helper()
	log := testkit.Value(f.js.Stream(f.ctx, "KV_edge")).CachedInfo().Created.UnixNano()
	standing := peers.AskStanding(f.ctx, f.js, "edge", log)
	err := peers.CheckNoSurvivor(f.ctx, f.js, "edge", peers.Domains{}, log)
	if isHeld := name != ""; standing.IsLost != isHeld || (err != nil) != isHeld {
		f.Fatalf("got the standing %+v and the error %v, want the holder %q", standing, err, name)
	} else if isHeld {
		f.wantTexts("the standing's survivor", standing.Survivor, []string{name + ", process "})
		f.wantTexts("the error", err.Error(), []string{name + ", process "})
	}
}

// openSurvivor starts a node whose store is of a lost bucket, and gives it the time to notice.
func (f *plainFleet) openSurvivor(dir string, opts ...fold.Option) {
	opts = append(opts, nodetest.Log(f.T), nodetest.NoBallast, onVirtualTime)
	db := testkit.Value(fold.Open(f.ctx, f.connect(), dir, lifev1fold.Edge, opts...))
	f.Cleanup(func() { _ = db.Close() }) // it may report the lost bucket
	time.Sleep(time.Minute)
}

// setBack calls write, and then takes the server back to its earlier files, as a power cut does.
func (f *plainFleet) setBack(write func()) {
	dir, synced := filepath.Dir(natstest.Raw(f.server).StoreDir()), f.TempDir()
	restartAfter := func(change func() error) {
		f.server.Stop()
		testkit.Must(f.T, errors.Join(change(), f.server.Restart()))
		time.Sleep(time.Minute)
	}
	restartAfter(func() error { return os.CopyFS(synced, os.DirFS(dir)) })
	write()
	restartAfter(func() error { return errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(synced))) })
}

// permit writes the fleet's permit for the bucket as it is.
func (f *plainFleet) permit() {
	bucket := testkit.Value(natskv.Bind(f.ctx, f.js, "edge", natskv.BucketConfig{}))
	testkit.Must(f.T, permit.For(testkit.Value(bucket.Info(f.ctx))).Write(f.ctx, f.js, "edge"))
	time.Sleep(time.Minute)
}

func TestAStaleSurvivorIsIgnoredOnlyBesideAFreshNode(t *testing.T) {
	adopts := func(c *fold.Config) { c.Repair.AdoptNewLog = true }
	for name, c := range map[string]struct {
		other     fold.Option
		rows      int
		isIgnored bool
	}{
		"a fresh node":         {nil, 2, true},
		"an overlapping scope": {fold.Scope("item.a.", "item.b."), 2, true},
		"another scope":        {fold.Scope("item.b."), 2, false},
		"no rows":              {nil, 0, false},
		"in memory":            {fold.InMemory(), 2, false},
		"takes any new bucket": {adopts, 2, false},
	} {
		t.Run(name, func(t *testing.T) {
			withLastingRows(t, nil, func(f *plainFleet, first *itemDB) {
				stale, scope := f.TempDir(), fold.Scope("item.a.")
				testkit.Must(f.T, f.open(stale, scope).Close())
				testkit.Must(f.T, first.Close())
				f.recreate()
				f.put(f.open(f.TempDir(), c.other), "b", c.rows, "")
				f.openSurvivor(stale, scope, fold.Join("stale", nil))

				n := f.begin(f.TempDir())
				if c.isIgnored {
					n.wantReleased(2)
					f.wantHolder("")
				} else {
					n.wantWaiting(append(heldTexts, "stale, process ")...)
					f.wantHolder("stale")
				}
			})
		})
	}
}

func TestAStaleSurvivorIsIgnoredOnAMirror(t *testing.T) {
	withLastingRows(t, nil, func(f *plainFleet, _ *itemDB) {
		stale, atSite := f.TempDir(), f.addMirror()
		testkit.Must(f.T, f.open(stale, atSite).Close())
		testkit.Must(f.T, f.js.DeleteStream(f.ctx, "KV_site"))
		f.addMirror()
		f.open(f.TempDir(), atSite)
		f.openSurvivor(stale, atSite)
		f.begin(f.TempDir(), atSite).wantReleased(3)
	})
}

func TestASurvivorInMemoryHoldsUpNoCreatorOfTheBucket(t *testing.T) {
	withLastingRows(t, fold.InMemory(), func(f *plainFleet, survivor *itemDB) {
		testkit.Must(f.T, f.js.DeleteKeyValue(f.ctx, "edge"))
		time.Sleep(time.Minute)
		job := f.begin("", fold.InMemory(), nodetest.Create).wantReleased(0)
		other := f.begin(f.TempDir(), nodetest.Create)
		other.wantWaiting(heldTexts...)

		f.put(job, "a", 4, "")
		other.wantReleased(4)
		f.wantRows(survivor, 4)
	})
}

func TestANewNodeWaitsWhileTheBucketLacksLostWrites(t *testing.T) {
	withLastingRows(t, nil, func(f *plainFleet, first *itemDB) {
		testkit.Must(f.T, first.Close())
		survivor := f.open(f.TempDir(), fold.Join("survivor", nil), fold.Scope("item.a.", "item.b."))
		for loss := range 2 { // the first loss's permit does not count for the second
			f.setBack(func() { f.put(survivor, "b", 2, fmt.Sprint(loss)) })
			n := f.begin(f.TempDir())
			n.wantWaiting("has lost writes", "survivor, process ", "fold recover")
			f.wantHolder("survivor")

			f.permit()
			testkit.Must(f.T, n.wantReleased(3).Close())
			f.wantHolder("")
		}
	})
}

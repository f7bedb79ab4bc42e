package healing

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/node/peers"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/recipes/v1/recipesv1fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// This file tests when a new store waits for rows, and what releases it. The sleeps are on virtual time.

// longWait is longer than a new store waits for anything but rows that it knows of.
const longWait = 3 * time.Minute

// newcomer is a node whose Open runs in the background.
type newcomer struct {
	f      *plainFleet
	log    *testkit.Log
	cancel context.CancelFunc
	// db and err are the results of Open, once opened is closed.
	opened chan struct{}
	db     *itemDB
	err    error
}

func (f *plainFleet) begin(dir string, opts ...fold.Option) *newcomer {
	ctx, cancel := context.WithCancel(f.ctx)
	n := &newcomer{f: f, log: testkit.NewLog(f.T, "a new node"), cancel: cancel, opened: make(chan struct{})}
	opts = append(opts, fold.Logger(slog.New(slog.NewTextHandler(n.log, nil))), nodetest.NoBallast, onVirtualTime)
	nc := f.connect()
	go func() {
		defer close(n.opened)
		opts = append(opts, fold.KeepEvictedRows())
		n.db, n.err = fold.Open(ctx, nc, dir, lifev1fold.Edge, opts...)
	}()

	f.Cleanup(func() {
		cancel()
		testkit.Receive(f.T, "Open returns", n.opened)
		if n.err == nil {
			testkit.Must(f.T, n.db.Close())
		}
	})
	return n
}

// wantWaiting checks that Open does not return, and that the node's log has the texts.
func (n *newcomer) wantWaiting(texts ...string) {
	n.f.Helper()
	select {
	case <-n.opened:
		n.f.Fatalf("Open has returned with the error %v, want it to wait", n.err)
	case <-time.After(longWait):
	}
	n.f.wantTexts("the log", n.log.String(), append(texts, "this node waits for rows, and is not ready"))
}

// stop cancels Open, and checks that its error has the texts.
func (n *newcomer) stop(texts ...string) {
	n.f.Helper()
	n.cancel()
	testkit.Receive(n.f.T, "Open returns", n.opened)
	if !errors.Is(n.err, context.Canceled) {
		n.f.Fatalf("Open returns the error %v, want %v", n.err, context.Canceled)
	}
	n.f.wantTexts("the error", n.err.Error(), texts)
}

// wantReleased checks that Open returns a ready node with so many rows.
func (n *newcomer) wantReleased(rows uint64) *itemDB {
	n.f.Helper()
	testkit.Receive(n.f.T, "Open returns", n.opened)
	testkit.Must(n.f.T, n.err)
	n.f.wantRows(n.db, rows)
	n.f.wantReady(n.db.Node, true)
	if lack := n.db.Status().LacksRows; lack != "" {
		n.f.Errorf("Status.LacksRows is %q, want it empty", lack)
	}
	return n.db
}

func (f *plainFleet) wantTexts(what, got string, want []string) {
	f.Helper()
	for _, text := range want {
		if !strings.Contains(got, text) {
			f.Errorf("%s is\n%s\nwant it to have %q", what, got, text)
		}
	}
}

// wantMarkers checks the tables that the roster has markers for.
func (f *plainFleet) wantMarkers(want ...string) {
	f.Helper()
	log := testkit.Value(testkit.Value(natskv.Bind(f.ctx, f.js, "edge", natskv.BucketConfig{})).Info(f.ctx))
	if got := testkit.Value(peers.ReadMarked(f.ctx, f.js, log)).Tables; !slices.Equal(got, want) {
		f.Fatalf("the roster has markers for %q, want %q", got, want)
	}
}

// withMarkedRows runs a test on a bucket that has evicted the rows a.0 to a.2. Its only node has marked them.
func withMarkedRows(t *testing.T, test func(f *plainFleet, keeper *itemDB, dir string)) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		dir := f.TempDir()
		keeper := f.open(dir, fold.Join("keeper", nil)) // it creates the roster
		testkit.Must(f.T, first.Close())
		f.age()
		f.wantMarkers("item.*.*")
		test(f, keeper, dir)
	})
}

// lackTexts are the cause of a wait on a marker, and the ways out.
var lackTexts = []string{
	"item.{group}.{id}", "that the bucket has evicted", "no running node offers",
	"start a node that has them", "the directory of a stopped node", "`fold confirm --bucket edge`", "ON_AGE_OUT_DROP",
}

func TestANewStoreWaitsOnAMarkerUntilAPeerReturns(t *testing.T) {
	for name, option := range map[string]fold.Option{
		"on disk":                nil,
		"in memory":              fold.InMemory(),
		"in the fleet":           fold.Join("new", nil),
		"with a scope":           fold.Scope("item.a."),
		"that may start at once": fold.StartAtOnce(),
		"that may start empty":   fold.AllowEmptyStart(),
	} {
		t.Run(name, func(t *testing.T) {
			withMarkedRows(t, func(f *plainFleet, keeper *itemDB, dir string) {
				testkit.Must(f.T, keeper.Close())
				n := f.begin(f.TempDir(), option)
				n.wantWaiting(lackTexts...)

				f.open(dir)
				if s := n.wantReleased(3).Status(); s.Owed != "" {
					f.Errorf("the pending audit is %q, want none", s.Owed)
				}
			})
		})
	}
}

func TestAStoreThatWaitsOnAMarkerGoesOnAfterARestart(t *testing.T) {
	withMarkedRows(t, func(f *plainFleet, keeper *itemDB, dir string) {
		f.put(keeper, "b", 1, "") // so that the new store has a row and a cursor
		testkit.Must(f.T, keeper.Close())
		own := f.TempDir()
		for range 2 {
			n := f.begin(own)
			n.wantWaiting(lackTexts...)
			n.stop(lackTexts...)
		}

		n := f.begin(own)
		n.wantWaiting()
		keeper = f.open(dir)
		db := n.wantReleased(4)

		// A store that has been released needs no peer.
		testkit.Must(f.T, errors.Join(keeper.Close(), db.Close()))
		f.begin(own).wantReleased(4)
	})
}

func TestAMarkerOutlastsTheMaxAge(t *testing.T) {
	withMarkedRows(t, func(f *plainFleet, keeper *itemDB, dir string) {
		testkit.Must(f.T, keeper.Close())
		f.setMaxAge(0)
		n := f.begin(f.TempDir())
		n.wantWaiting(lackTexts...)

		f.open(dir)
		n.wantReleased(3)
	})
}

func (f *plainFleet) setMaxAge(maxAge time.Duration) {
	config := testkit.Value(f.js.Stream(f.ctx, "KV_edge")).CachedInfo().Config
	config.MaxAge = maxAge
	testkit.Value(f.js.UpdateStream(f.ctx, config))
}

// onEdge is an option for the schemas of other buckets.
func onEdge(c *fold.Config) { c.BucketName = "edge" }

func TestATableThatDropsItsRowsIgnoresTheMarker(t *testing.T) {
	// Both tables of routes have keys like route.*.*. The notes are kept, so that the second program reads the markers.
	dropping := runtime.NewSchema("recipes", func(b *runtime.Binder) struct{} {
		runtime.BindTable(b, recipesv1fold.RouteV2Desc)
		runtime.BindTable(b, recipesv1fold.NoteDesc)
		return struct{}{}
	})

	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		testkit.Must(f.T, first.Close())
		keeper := openIn(f, f.TempDir(), ft.Test, onEdge, fold.Join("keeper", nil))
		testkit.Value(keeper.Tables.Route.Put(f.ctx, &foldtestv1.Route{Tenant: "acme", Domain: "shop", NodeId: "n"}))
		f.age()
		testkit.Must(f.T, keeper.Close())
		f.wantMarkers("route.*.*")

		f.ctx = testkit.Within(f.T, longWait)
		f.wantReady(openIn(f, f.TempDir(), dropping, onEdge).Node, true)
		time.Sleep(2 * time.Minute)
		f.wantMarkers("route.*.*") // it has no routes, which says nothing about those of the keeper
	})
}

func TestAMarkerEndsWithItsLastRow(t *testing.T) {
	for name, c := range map[string]struct {
		change func(f *plainFleet, db *itemDB, rows int)
		left   uint64
	}{
		"rewritten": {func(f *plainFleet, db *itemDB, rows int) { f.put(db, "a", rows, "") }, 3},
		"deleted": {func(f *plainFleet, db *itemDB, rows int) {
			for id := range rows {
				testkit.Must(f.T, db.Tables.Item.Delete(f.ctx, itemKey("a", id)))
			}
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withMarkedRows(t, func(f *plainFleet, keeper *itemDB, _ string) {
				f.setMaxAge(time.Hour) // so that the new values stay in the bucket
				c.change(f, keeper, 2)
				time.Sleep(longWait)
				f.wantMarkers("item.*.*")

				c.change(f, keeper, 3)
				time.Sleep(longWait)
				f.wantMarkers()
				testkit.Must(f.T, keeper.Close())
				f.begin(f.TempDir()).wantReleased(c.left)
			})
		})
	}
}

// A node of release 987aa549 ended its first load without the rows, and recorded its wait in this file alone.
func TestFormatOfTheLackFile(t *testing.T) {
	const text = `{"log":"946684800000000000","up_to":"3","written_before":"946684819000000000","key":"item.a.0",` +
		`"why":"that takes 3 streams, and the account has only 0 left","series":"edge"}`
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		peerDir, dir := f.TempDir(), f.TempDir()
		peer := f.open(peerDir)
		f.age()
		f.put(peer, "b", 1, "")
		testkit.Must(f.T, errors.Join(first.Close(), peer.Close()))
		f.removeRoster()
		for range 2 { // there is no roster, so neither a new store nor its restart waits without the file
			testkit.Must(f.T, f.begin(dir).wantReleased(1).Close())
		}

		path := filepath.Join(dir, "lacks-rows.json")
		f.giveEarlierRecords(dir, 4)
		testkit.Must(f.T, os.WriteFile(path, []byte(text), 0o600))
		n := f.begin(dir)
		n.wantWaiting("that the bucket has evicted")
		n.stop("that the bucket has evicted")

		n = f.begin(dir)
		n.wantWaiting()
		f.open(peerDir)
		n.wantReleased(4)
		if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
			f.Errorf("after the wait, Stat of the file returns %v, want %v", err, os.ErrNotExist)
		}
	})
}

// giveEarlierRecords gives a stopped store the records that release 987aa549 wrote after a first load up to a revision.
func (f *plainFleet) giveEarlierRecords(dir string, loadedTo int) {
	options := pebblestore.Options{BallastBytes: -1, Memory: &pebblestore.Memory{Bytes: 4 << 20}}
	s := testkit.Value(pebblestore.Open(dir, options))
	records := &store.Batch{Ops: []store.Op{
		{Key: store.MetaKey(layout.MetaMissed), Delete: true},
		{Key: store.MetaKey("load-doubt"), Value: []byte(strconv.Itoa(loadedTo))},
	}}
	testkit.Must(f.T, errors.Join(s.Apply(f.ctx, records, s.Cursor()), s.Close()))
}

package nodes

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/node/peers"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/store/safety"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// The sleeps in this file are in synctest bubbles.

const shortMaxAge = 5 * time.Minute

// evicting is a bucket with a max age, and a folder of artifacts for its nodes.
type evicting struct {
	*itemWorld
	shelf string
}

func onEvicting(t *testing.T, test func(*testing.T, *evicting)) {
	inItemWorld(t, kvtest.Options{Limits: kvtest.Limits{MaxAge: shortMaxAge}}, func(t *testing.T, w *itemWorld) {
		test(t, &evicting{itemWorld: w, shelf: t.TempDir()})
	})
}

func (w *evicting) start(dir string) *itemDB {
	w.dir = dir
	return w.open(nodetest.NoBallast, func(c *fold.Config) {
		c.Repair.Mode = repair.Continue
		c.Repair.Source = &artifact.LocalSource{
			Dir: w.shelf, Scratch: w.t.TempDir(), Artifact: artifact.Options{Kinds: []store.Kind{pebblestore.Kind()}},
		}
	})
}

// stop closes a node once it has read all writes.
func (w *evicting) stop(db *itemDB) {
	time.Sleep(time.Second)
	testkit.Must(w.t, db.Close())
}

// publish makes a node's rows the only artifact, after edit has changed a copy of its store.
func (w *evicting) publish(db *itemDB, edit func(store.Store) error) {
	ctx, export := w.t.Context(), filepath.Join(w.t.TempDir(), "export")
	testkit.Value(db.Export(ctx, export))
	data := filepath.Join(export, artifact.DataName)
	s := testkit.Value(pebblestore.Open(data, pebblestore.Options{BallastBytes: -1}))
	defer func() { testkit.Must(w.t, s.Close()) }()
	testkit.Must(w.t, edit(s))

	for _, old := range testkit.Value(filepath.Glob(filepath.Join(w.shelf, "*"))) {
		testkit.Must(w.t, os.RemoveAll(old))
	}
	published := filepath.Join(w.shelf, fmt.Sprint(time.Now().Unix()))
	testkit.Value(artifact.Export(ctx, s, published, artifact.ExportOptions{}))
}

func unchanged(store.Store) error { return nil }

func TestAConfirmationKeepsASafetyCopy(t *testing.T) {
	confirm := func(s store.Store) error { return peers.ClearDoubt(context.Background(), s, 0) }
	confirmAsEarlierReleases := func(s store.Store) error {
		testkit.Check(confirm(s))
		return s.Apply(context.Background(), &store.Batch{Ops: []store.Op{layout.Confirmation{}.Op()}}, s.Cursor())
	}

	for warns, confirm := range map[bool]func(store.Store) error{true: confirm, false: confirmAsEarlierReleases} {
		onEvicting(t, func(t *testing.T, w *evicting) {
			stalerDir, furtherDir, downDir := t.TempDir(), t.TempDir(), t.TempDir()
			for _, id := range []string{"changed", "deleted", "same"} {
				w.write(id, id)
			}
			staler, further, down := w.start(stalerDir), w.start(furtherDir), w.start(downDir)
			w.stop(staler)
			w.write("changed", "newer")
			w.write("new", "new")
			w.Remove("item.g.deleted")
			w.stop(further)
			w.stop(down)
			w.write("missed", "by all")
			time.Sleep(2 * shortMaxAge)
			w.write("last", "last")

			staler = w.start(stalerDir)
			time.Sleep(time.Minute)
			w.publish(staler, confirm)
			further = w.start(furtherDir)
			time.Sleep(2 * time.Minute)

			wantNoCopy(t, staler.Node)
			c := w.wantCopy(further, safety.Changes{Removed: 1, Added: 1}, "changed", "new", "same")
			if c.Further != warns || c.Cause != "confirmation" {
				t.Errorf("got %+v, want the copy of a confirmation, with Further %t", c, warns)
			}

			// A node that was down gets the confirmed rows from a peer's own artifact.
			w.publish(further, unchanged)
			down = w.start(downDir)
			time.Sleep(time.Minute)
			c = w.wantCopy(down, safety.Changes{Removed: 1, Added: 1}, "changed", "new", "same")
			if c.Further != warns {
				t.Errorf("got %+v on the node that was down, want Further %t", c, warns)
			}

			// A later repair from a healthy peer has nothing to do with the confirmation.
			w.stop(further)
			w.Remove("item.g.same")
			time.Sleep(2 * shortMaxAge)
			w.write("last", "again")
			time.Sleep(time.Second)
			w.publish(down, unchanged)
			further = w.start(furtherDir)
			time.Sleep(time.Minute)
			w.wantServed(further, w.served(down))
			if again := further.Status().SafetyCopy; again != nil && again.Path != "" {
				t.Errorf("got the copy %+v, want none, since the delete may have been a purge", again)
			}
		})
	}
}

func TestANodeThatKeepsANewerValueAfterAConfirmationWarns(t *testing.T) {
	onEvicting(t, func(t *testing.T, w *evicting) {
		stalerDir, furtherDir := t.TempDir(), t.TempDir()
		w.write("a", "older")
		staler, further := w.start(stalerDir), w.start(furtherDir)
		w.stop(staler)
		w.write("a", "newer")
		w.stop(further)
		w.write("missed", "by all")
		time.Sleep(2 * shortMaxAge)
		w.write("last", "last")

		staler = w.start(stalerDir)
		time.Sleep(time.Minute)
		w.publish(staler, func(s store.Store) error { return peers.ClearDoubt(t.Context(), s, 0) })
		further = w.start(furtherDir)
		time.Sleep(2 * time.Minute)

		wantNoCopy(t, staler.Node)
		w.wantServed(further, stampsByID{"a": "newer", "last": "last"})
		if c := further.Status().SafetyCopy; c == nil || !c.Further {
			t.Errorf("got the safety copy %+v, want one with a warning", c)
		}
	})
}

func TestARepairFromAPeerKeepsNoSafetyCopy(t *testing.T) {
	onEvicting(t, func(t *testing.T, w *evicting) {
		firstDir, secondDir := t.TempDir(), t.TempDir()
		w.write("a", "a")
		w.write("b", "b")
		first, second := w.start(firstDir), w.start(secondDir)

		// The first node misses a delete, and restores the artifact of the second.
		w.stop(first)
		w.Remove("item.g.a")
		time.Sleep(2 * shortMaxAge)
		w.write("c", "c")
		time.Sleep(time.Second)
		w.publish(second, unchanged)
		first = w.start(firstDir)
		time.Sleep(2 * time.Minute)
		w.wantServed(first, stampsByID{"b": "b", "c": "c"})
		wantNoCopy(t, first.Node)

		// Its artifact must not look like a confirmed one.
		w.stop(second)
		w.Remove("item.g.b")
		time.Sleep(2 * shortMaxAge)
		w.write("d", "d")
		time.Sleep(time.Second)
		w.publish(first, unchanged)
		second = w.start(secondDir)
		time.Sleep(time.Minute)
		w.wantServed(second, stampsByID{"c": "c", "d": "d"})
		wantNoCopy(t, second.Node)
	})
}

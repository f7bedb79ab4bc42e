package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// TestAnotherFoldsKey: an artifact of another bucket is not overwritten.
func TestAnotherFoldsKey(t *testing.T) {
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	w.put(t, "a")
	path, _ := w.fold(t, storeLog)
	s := newShelf(t)
	first := w.publish(t, s, path)
	if _, err := natskv.Open(testkit.Context(t), w.js, "other", natskv.BucketConfig{}); err != nil {
		t.Fatal(err)
	}
	path = t.TempDir()
	st, err := kinds[storePebble](path)
	if err != nil {
		t.Fatal(err)
	}
	batch := store.Batch{Ops: []store.Op{{Key: store.MetaKey(store.MetaBucket), Value: []byte("other")}}}
	if err := errors.Join(st.Apply(testkit.Context(t), &batch, kv.CursorAt(9)), st.Close()); err != nil {
		t.Fatal(err)
	}
	r := run(t, nil, "export", path, "--publish", s.url, "--key", "node/a", "--server", w.srv.URL())
	if r.code != cli.ExitFailed {
		t.Errorf("code %d, %s", r.code, r.out)
	}
	holdsAll(t, r.err, `"test"`, `"other"`, "hint: give each bucket a key")
	l := read[listing](t, run(t, nil, "artifacts", s.url, "--key", "node/a", "--json"))
	if len(l.Generations) != 1 || l.Generations[0].Name != first.Artifact.Name {
		t.Errorf("listing %+v", l)
	}
}

// wantIncomplete checks that a store is exported only with --allow-incomplete.
func wantIncomplete(t *testing.T, path string) {
	t.Helper()
	to := filepath.Join(t.TempDir(), "a")
	r := run(t, nil, "export", path, "--to", to)
	holdsAll(t, r.err, "first load is incomplete", "--allow-incomplete")
	if r.code != cli.ExitFailed || isArtifact(to) {
		t.Fatalf("got code %d, and an artifact: %t; want a refusal", r.code, isArtifact(to))
	}

	r = run(t, nil, "export", path, "--to", to, "--allow-incomplete")
	holdsAll(t, r.err, "warning", "first load is incomplete")
	if r.code != cli.ExitOK {
		t.Errorf("with the flag: got code %d, want success", r.code)
	}
}

func TestAnExportOfAHalfLoadedStoreIsRefused(t *testing.T) {
	path, _ := abc(t).fold(t, storePebble)
	if r := run(t, nil, "export", path, "--to", filepath.Join(t.TempDir(), "a")); r.code != cli.ExitOK || r.err != "" {
		t.Errorf("of a whole store: got code %d and %q", r.code, r.err)
	}
	s := testkit.Value(openWritable(path, storePebble))
	loading := store.Batch{Ops: []store.Op{{Key: store.MetaKey(layout.MetaLoading), Value: []byte("9")}}}
	testkit.Must(t, errors.Join(s.Apply(t.Context(), &loading, s.Cursor()), s.Close()))
	wantIncomplete(t, path)
}

func TestAnExportOfANodeThatHasNeverReachedItsBucketIsRefused(t *testing.T) {
	t.Parallel()
	srv, path := natstest.New(t), t.TempDir()
	nc := nodetest.Connect(t, srv)
	srv.Stop()
	ctx, cancel := context.WithCancel(testkit.Context(t))
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		_, _ = fold.Open(ctx, nc, path, ft.Test, nodetest.Log(t)) // it waits until ctx ends
	}()
	defer func() { cancel(); <-stopped }()
	testkit.Retry(t, func() error {
		_, err := os.Stat(filepath.Join(path, layout.SocketFile))
		return err
	})

	wantIncomplete(t, path)
	cancel()
	<-stopped
	wantIncomplete(t, path)
}

func TestAnExportOfAStoreThatHasNeverLoadedWarns(t *testing.T) {
	path := t.TempDir()
	s := testkit.Value(pebblestore.Open(path, pebblestore.Options{BallastBytes: -1}))
	testkit.Must(t, s.Close())
	r := run(t, nil, "export", path, "--to", filepath.Join(t.TempDir(), "a"))
	holdsAll(t, r.err, "warning", "may never have reached its bucket")
}

func TestAnEmptyBucketIsExportedAgainAfterAnImport(t *testing.T) {
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	for _, kind := range []string{storePebble, storeLog} {
		t.Run(kind, func(t *testing.T) {
			path, _ := w.fold(t, kind)
			for i, verb := range []string{"export", "import", "export", "import"} {
				to := filepath.Join(t.TempDir(), verb)
				r := run(t, nil, verb, path, "--to", to)
				if r.code != cli.ExitOK {
					t.Fatalf("step %d: fold %s exits with %d and says %q, want success", i, verb, r.code, r.err)
				}
				if i == 0 && strings.Contains(r.err, "warning") {
					t.Errorf("the export of the node's own store says %q, want no warning", r.err)
				}
				path = to
			}
		})
	}
}

func TestAStoreWithoutACursorReplacesNoPublishedRows(t *testing.T) {
	w, s := newWorld(t, natskv.BucketConfig{}, natstest.Options{}), newShelf(t)
	withoutRows, _ := w.fold(t, storeLog)
	w.put(t, "a")
	withRows, _ := w.fold(t, storeLog)
	w.publish(t, s, withRows)
	r := run(t, nil, "export", withoutRows, "--publish", s.url, "--key", "node/a", "--server", w.srv.URL())
	holdsAll(t, r.out, "It was not published")
}

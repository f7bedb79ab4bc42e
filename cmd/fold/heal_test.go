package main

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/fold/heal"
	"github.com/typedfold/fold/internal/testkit/natstest"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact/objects/natsstore"
)

func TestVerbsTakeAStoreInNATS(t *testing.T) {
	w, url := abc(t), "nats://test-artifacts"
	path, _ := w.fold(t, storeLog)
	holdsAll(t, w.expect(t, 1, "export", path, "--publish", url, "--key", "test"), "no such bucket", "nats object add")
	holdsAll(t, w.expect(t, 2, "artifacts", "nats://user:secret@127.0.0.1:1", "--key", "test"), "--server", "nats://***@")

	// As the hint says.
	_, err := w.js.CreateKeyValue(bounded(t), jetstream.KeyValueConfig{Bucket: "test-artifacts"})
	must(t, err)
	_, err = w.js.CreateObjectStore(bounded(t), jetstream.ObjectStoreConfig{Bucket: "test-artifacts"})
	must(t, err)
	must(t, natsstore.Create(bounded(t), w.js, "test-artifacts", "test")) // it leaves them as they are

	holdsAll(t, w.expect(t, 0, "export", path, "--publish", url, "--key", "test"), "It is the newest one")
	holdsAll(t, w.expect(t, 0, "artifacts", url, "--key", "test", "--bucket", "test"), "0000000000000003-")
	holdsAll(t, w.expect(t, 0, "verify", url, "--key", "test"), "is good")
	to := filepath.Join(t.TempDir(), "store")
	w.expect(t, 0, "import", url, "--key", "test", "--to", to)
	holdsAll(t, w.expect(t, 0, "rows", to, "--keys"), "route.t.a\nroute.t.b\nroute.t.c\n")
}

// node starts a fold that obeys the fleet's permit.
func (w *world) node(t *testing.T, dir string) *fold.Fold {
	s, err := kinds[storePebble](dir)
	must(t, err)
	f := w.serveStore(t, s, fold.Options{KeepRetrying: true})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		heal.ObeyPermits(ctx, heal.Config{JS: w.js, Bucket: "test", Log: w.bucket, Dir: dir, Logger: slog.New(slog.DiscardHandler)}, f, s)
	}()
	must(t, f.OnClose(func() { cancel(); <-done }))
	return f
}

func TestAdoptLogForAFleet(t *testing.T) {
	natstest.Long(t)
	t.Parallel()
	w, dir, downDir := abc(t), t.TempDir(), t.TempDir()
	must(t, w.node(t, downDir).Close())
	f := w.node(t, dir)
	_, export := w.fold(t, storeLog)
	holdsAll(t, w.expect(t, 1, "adopt-log", "--fleet", dir, "-y"), "is still the one of")

	w.replace(t)
	until(t, func() bool { return errors.Is(f.Err(), fold.ErrLogReplaced) })
	holdsAll(t, w.expect(t, 1, "adopt-log", "--fleet", dir, "-y"), "none of the fold's 3 keys")
	w.put(t, "a")
	holdsAll(t, w.expect(t, 0, "adopt-log", "--fleet", export, "--dry-run"), "removing 2 of its 3", "route.t.b", "every node", "put-back")
	holdsAll(t, w.expect(t, 2, "adopt-log", "--fleet", dir), "needs confirmation")
	if _, err := w.js.KeyValue(bounded(t), "test-permit"); !errors.Is(err, jetstream.ErrBucketNotFound) {
		t.Fatalf("the permit's bucket, before any yes: %v", err)
	}
	holdsAll(t, w.expect(t, 0, "adopt-log", "--fleet", dir, "-y"), "has adopted", "removing 2 of its 3")

	w.put(t, "d")
	late := w.node(t, downDir)
	until(t, func() bool { return late.Status().Ready() == nil && late.Status().Applied == 2 })
	if got := w.expect(t, 0, "rows", downDir, "--keys"); got != "route.t.a\nroute.t.d\n" {
		t.Fatalf("the node that was down has %q", got)
	}
}

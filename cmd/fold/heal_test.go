package main

import (
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/node/base"
	"github.com/typedfold/fold/internal/node/permit"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/objectstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
)

func TestVerbsTakeAStoreInNATS(t *testing.T) {
	w, url := abc(t), "nats://test-artifacts"
	path, _ := w.fold(t, storeLog)
	holdsAll(t, w.expect(t, 1, "export", path, "--publish", url, "--key", "test"), "no such bucket", "nats object add")
	holdsAll(t, w.expect(t, 2, "artifacts", "nats://user:secret@127.0.0.1:1", "--key", "test"), "--server", "nats://***@")

	// As the hint says.
	_, err := w.js.CreateKeyValue(testkit.Context(t), jetstream.KeyValueConfig{Bucket: "test-artifacts"})
	testkit.Must(t, err)
	_, err = w.js.CreateObjectStore(testkit.Context(t), jetstream.ObjectStoreConfig{Bucket: "test-artifacts"})
	testkit.Must(t, err)
	// This leaves them as they are.
	testkit.Must(t, objectstest.CreateInNATS(testkit.Context(t), w.js, "test-artifacts", "test"))

	holdsAll(t, w.expect(t, 0, "export", path, "--publish", url, "--key", "test"), "It is the newest one")
	holdsAll(t, w.expect(t, 0, "artifacts", url, "--key", "test", "--bucket", "test"), "0000000000000003-")
	holdsAll(t, w.expect(t, 0, "verify", url, "--key", "test"), "is good")
	to := filepath.Join(t.TempDir(), "store")
	w.expect(t, 0, "import", url, "--key", "test", "--to", to)
	holdsAll(t, w.expect(t, 0, "rows", to, "--keys"), "route.t.a\nroute.t.b\nroute.t.c\n")
}

// node starts a fold that obeys the fleet's permit.
func (w *world) node(t *testing.T, dir string) *runtime.Fold {
	s, err := kinds[storePebble](dir)
	testkit.Must(t, err)
	f := w.serveStore(t, s, runtime.Options{KeepRetrying: true})
	permit.Obey(base.Config{JS: w.js, Bucket: "test", Log: w.bucket, Dir: dir, Logger: slog.New(slog.DiscardHandler)}, f, s)
	return f
}

func TestAdoptLogForAFleet(t *testing.T) {
	t.Parallel()
	w, dir, downDir := abc(t), t.TempDir(), t.TempDir()
	testkit.Must(t, w.node(t, downDir).Close())
	f := w.node(t, dir)
	_, export := w.fold(t, storeLog)
	holdsAll(t, w.expect(t, 1, "adopt-log", "--fleet", dir, "-y"), "was not re-created or restored since")

	w.replace(t)
	testkit.Eventually(t, "the node finds the log replaced", func() bool { return errors.Is(f.Err(), runtime.ErrLogReplaced) })
	holdsAll(t, w.expect(t, 1, "adopt-log", "--fleet", dir, "-y"), "none of the node's 3 keys")
	w.put(t, "a")
	holdsAll(t, w.expect(t, 0, "adopt-log", "--fleet", export, "--dry-run"), "removing 2 of its 3", "route.t.b", "every node", "restore-bucket")
	holdsAll(t, w.expect(t, 2, "adopt-log", "--fleet", dir), "needs confirmation")
	if _, err := w.js.KeyValue(testkit.Context(t), "test-permit"); !errors.Is(err, jetstream.ErrBucketNotFound) {
		t.Fatalf("the permit's bucket, before any yes: %v", err)
	}
	holdsAll(t, w.expect(t, 0, "adopt-log", "--fleet", dir, "-y"), "has switched", "removing 2 of its 3")

	w.put(t, "d")
	late := w.node(t, downDir)
	testkit.Eventually(t, "the late node is ready", func() bool { return late.Status().Ready() == nil && late.Status().Applied == 2 })
	if got := w.expect(t, 0, "rows", downDir, "--keys"); got != "route.t.a\nroute.t.d\n" {
		t.Fatalf("the node that was down has %q", got)
	}
}

func TestFleetPermitCoversOneRestoreOfABackup(t *testing.T) {
	t.Parallel()
	data, dir := filepath.Join(t.TempDir(), "data"), t.TempDir()
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{StoreDir: data})
	restart := func(meanwhile func() error) {
		reconnects := w.js.Conn().Stats().Reconnects
		w.srv.Stop()
		testkit.Must(t, errors.Join(meanwhile(), w.srv.Restart()))
		testkit.Eventually(t, "the client reconnects", func() bool { return w.js.Conn().Stats().Reconnects > reconnects && w.js.Conn().IsConnected() })
	}
	streams, backup := filepath.Join(data, "jetstream", "$G", "streams", "KV_test"), t.TempDir()
	restore := func() error { return errors.Join(os.RemoveAll(streams), os.CopyFS(streams, os.DirFS(backup))) }
	w.put(t, "a")
	restart(func() error { return os.CopyFS(backup, os.DirFS(streams)) })
	w.put(t, "b", "c")
	f := w.node(t, dir)
	restart(restore)
	testkit.Eventually(t, "the node finds the log rewound", func() bool { return errors.Is(f.Err(), runtime.ErrLogRewound) })
	holdsAll(t, w.expect(t, 0, "adopt-log", "--fleet", dir, "-y"), "has switched", "removing 2 of its 3")

	// The log is again the one that the permit names, but the node has a write that the operator never saw.
	w.put(t, "d")
	testkit.Eventually(t, "the node has the write", func() bool { return f.Status().Applied == 2 })
	restart(restore)
	testkit.Eventually(t, "the node finds the log rewound again", func() bool { return errors.Is(f.Err(), runtime.ErrLogRewound) })
	permits, err := w.js.KeyValue(testkit.Context(t), "test-permit")
	testkit.Must(t, err)
	entry, err := permits.Get(testkit.Context(t), "adopt-log")
	testkit.Must(t, err)
	var permit permit.Permit
	testkit.Must(t, json.Unmarshal(entry.Value(), &permit))
	info, err := w.bucket.Info(testkit.Context(t))
	testkit.Must(t, err)
	snap, err := f.Snapshot()
	testkit.Must(t, err)
	known, err := store.LogOf(snap.Raw())
	testkit.Must(t, errors.Join(err, snap.Close()))
	if permit.Revision != info.Last || permit.Applies(f.Cursor(), known, info) {
		t.Fatalf("permit %+v applies again, at revision %d", permit, info.Last)
	}
}

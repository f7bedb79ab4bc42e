package main

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestRestoreRepeatsPurges(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{StoreDir: data})
	ctx := testkit.Context(t)
	replaceFiles := func(to, from string) {
		nc := w.js.Conn()
		before := nc.Stats().Reconnects
		w.srv.Stop()
		testkit.Must(t, errors.Join(os.RemoveAll(to), os.CopyFS(to, os.DirFS(from)), w.srv.Restart()))
		testkit.Eventually(t, "the client reconnects", func() bool {
			return nc.Stats().Reconnects > before && nc.IsConnected()
		})
	}

	backup := t.TempDir()
	w.put(t, "alone", "purged", "deleted", "later")
	replaceFiles(backup, data)

	node, dir := w.serve(t, storePebble, t.TempDir(), withJournal)
	w.remove(t, "route.t.deleted")
	for _, name := range []string{"alone", "purged", "later"} {
		version := testkit.Value(w.bucket.Delete(ctx, "route.t."+name, kv.DeleteOptions{Purge: true}))
		testkit.Must(t, node.WaitApplied(ctx, version))
	}

	replaceFiles(data, backup)
	w.put(t, "later")

	// A single write is sent in another way than several.
	w.expect(t, cli.ExitOK, "restore-bucket", dir, "route.t.alone", "--keep-later", "--yes", "--force")
	w.expect(t, cli.ExitOK, "restore-bucket", dir, "--overwrite", "--yes", "--force")

	markers := map[string]kv.Op{"alone": kv.OpPurge, "purged": kv.OpPurge, "deleted": kv.OpDelete, "later": kv.OpDelete}
	for name, want := range markers {
		if got := w.entry(t, "route.t."+name).Op; got != want {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}

func TestPutBackGivesARowTheRestOfItsTTL(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{MessageTTL: natskv.Required}, natstest.Options{})
	ctx := testkit.Context(t)
	w.put(t, "a", "b", "ends")
	for key, ttl := range map[string]time.Duration{"route.t.a": time.Hour, "route.t.ends": time.Second} {
		testkit.Value(w.bucket.Put(ctx, key, w.entry(t, key).Value, kv.PutOptions{TTL: ttl}))
	}
	node, dir := w.serve(t, storePebble, t.TempDir(), withJournal)
	testkit.Must(t, node.Close())
	w.remove(t, "route.t.a", "route.t.b")
	testkit.Eventually(t, "the value expires", func() bool {
		_, err := w.bucket.Get(ctx, "route.t.ends")
		return errors.Is(err, kv.ErrKeyNotFound)
	})

	holdsAll(t, w.expect(t, cli.ExitOK, "put-back", dir, "--yes"), "Wrote 2 of")
	if got := new(w.entry(t, "route.t.a")).Lifetime(); got <= 0 || got >= time.Hour {
		t.Errorf("got the TTL %v, want the rest of an hour", got)
	}

	testkit.Must(t, w.js.DeleteKeyValue(ctx, "test"))
	w.create(t, natskv.BucketConfig{MessageTTL: natskv.Off})
	holdsAll(t, w.expect(t, cli.ExitOK, "put-back", dir, "--yes"), "1 row loses its TTL", "Wrote 2 of")
}

package main

import (
	"errors"
	"os"
	"strings"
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

func TestPutBackWarnsOfLostTTLs(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{MessageTTL: natskv.Required}, natstest.Options{})
	ctx := testkit.Context(t)
	w.put(t, "a", "b", "c", "d")
	for _, key := range []string{"route.t.a", "route.t.b", "route.t.c"} {
		testkit.Value(w.bucket.Put(ctx, key, w.entry(t, key).Value, kv.PutOptions{TTL: time.Hour}))
	}
	node, dir := w.serve(t, storePebble, t.TempDir(), withJournal)
	testkit.Must(t, node.Close())
	w.remove(t, "route.t.a", "route.t.b", "route.t.d")

	if out := w.expect(t, cli.ExitOK, "put-back", dir, "route.t.d", "--dry-run"); strings.Contains(out, "warning") {
		t.Errorf("got a warning for a row without a TTL, want none:\n%s", out)
	}

	const warning = "2 rows lose their TTL"
	holdsAll(t, w.expect(t, cli.ExitUsage, "put-back", dir), warning) // stops at the question
	holdsAll(t, w.expect(t, cli.ExitOK, "put-back", dir, "--yes"), warning, "Wrote 3 of")
	if got := w.entry(t, "route.t.a").TTL; got != 0 {
		t.Errorf("got the TTL %v, want none", got)
	}
}

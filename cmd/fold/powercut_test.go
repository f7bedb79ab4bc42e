package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// Two nodes that are down have the first of the lost writes, or the first two. So the permit's revision is also the
// cursor of some node, whatever restore-bucket writes.
func TestRunbookAfterAPowerCut(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		lost []string
		// before is written before restore-bucket, and after is written after it.
		before, after []string
		want          string
	}{
		"as many messages": {lost: []string{"b", "c", "d"}, want: "a b c d"},
		"fewer messages":   {lost: []string{"b", "c", "c"}, want: "a b c"},
		"more messages":    {lost: []string{"b", "c", "d"}, before: []string{"e"}, want: "a b c d e"},
		"overwritten":      {lost: []string{"b", "c", "d"}, after: []string{"b", "c", "d"}, want: "a b c d"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			data, synced := filepath.Join(t.TempDir(), "data"), t.TempDir()
			w := newWorld(t, natskv.BucketConfig{}, natstest.Options{StoreDir: data})
			stream := filepath.Join(data, "jetstream", "$G", "streams", "KV_test")
			restart := func(meanwhile func() error) {
				nc := w.js.Conn()
				before := nc.Stats().Reconnects
				w.srv.Stop()
				testkit.Must(t, errors.Join(meanwhile(), w.srv.Restart()))
				testkit.Eventually(t, "the client reconnects", func() bool {
					return nc.Stats().Reconnects > before && nc.IsConnected()
				})
			}
			w.put(t, "a")
			restart(func() error { return os.CopyFS(synced, os.DirFS(stream)) })
			dirs := []string{t.TempDir(), t.TempDir(), t.TempDir()}
			for i, key := range c.lost[:2] {
				w.put(t, key)
				testkit.Must(t, w.node(t, dirs[i]).Close())
			}
			w.put(t, c.lost[2])
			newest := w.node(t, dirs[2])
			restart(func() error { return errors.Join(os.RemoveAll(stream), os.CopyFS(stream, os.DirFS(synced))) })
			testkit.Eventually(t, "the node stops", func() bool {
				return errors.Is(newest.Err(), runtime.ErrLogRewound)
			})
			holdsAll(t, newest.Status().Error+newest.Status().Hint, "power cut", "sync_interval")

			w.put(t, c.before...)
			w.expect(t, 0, "restore-bucket", dirs[2], "--keep-later", "--yes")
			w.put(t, c.after...)
			holdsAll(t, w.expect(t, 0, "adopt-log", "--fleet", dirs[2], "--yes"), "has switched")

			w.put(t, "y")
			end := testkit.Value(w.bucket.Info(testkit.Context(t))).Last
			for i, f := range []*runtime.Fold{w.node(t, dirs[0]), w.node(t, dirs[1]), newest} {
				testkit.Eventually(t, "the node follows", func() bool {
					return f.Status().Ready() == nil && f.Status().Applied == end
				})
				keys := strings.Fields(strings.ReplaceAll(w.expect(t, 0, "rows", dirs[i], "--keys"), "route.t.", ""))
				if got := strings.Join(keys, " "); got != c.want+" y" {
					t.Errorf("node %d has %s; want %s y", i, got, c.want)
				}
			}
		})
	}
}

package main

import (
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestImportFromABusyBucket(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		config natskv.BucketConfig
		want   int
	}{
		"a max age":       {natskv.BucketConfig{MaxAge: time.Hour}, cli.ExitOK},
		"and unused TTLs": {natskv.BucketConfig{MaxAge: time.Hour, MessageTTL: natskv.Required}, cli.ExitOK},
		"only TTLs":       {natskv.BucketConfig{MessageTTL: natskv.Required}, cli.ExitFailed},
		"and a size limit": {
			natskv.BucketConfig{MaxAge: time.Hour, MaxBytes: 1 << 20, DiscardOld: true}, cli.ExitFailed,
		},
	} {
		t.Run(name, func(t *testing.T) {
			w, s := newWorld(t, c.config, natstest.Options{}), newShelf(t)
			w.put(t, "beat")
			path, _ := w.fold(t, storeLog)
			w.publish(t, s, path)
			written := time.Now()
			w.put(t, "beat", "beat")

			// Until then, no TTL can have ended.
			testkit.Eventually(t, "the shortest TTL", func() bool { return time.Since(written) > eviction.ShortestTTL })

			w.expectImport(t, s, c.want)
		})
	}
}

func TestImportRefusesAnArtifactAfterWhichAValueAgedOut(t *testing.T) {
	t.Parallel()
	testkit.Long(t)
	for name, markerTTL := range map[string]time.Duration{"plain": 0, "behind a fence record": time.Second} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, natskv.BucketConfig{MaxAge: time.Hour, MarkerTTL: markerTTL}, natstest.Options{})
			s, ctx := newShelf(t), testkit.Context(t)
			if markerTTL > 0 {
				for _, token := range []string{"token", ""} { // the record stays, and admits every writer
					_, err := w.bucket.InstallFence(ctx, token)
					testkit.Must(t, err)
				}
			}
			w.put(t, "a")
			path, _ := w.fold(t, storeLog)
			w.publish(t, s, path)
			w.put(t, "b")

			stream, err := w.js.Stream(ctx, "KV_test")
			testkit.Must(t, err)
			config, evicted := stream.CachedInfo().Config, w.last(t)
			config.MaxAge, config.Duplicates = time.Second, time.Second
			_, err = w.js.UpdateStream(ctx, config)
			testkit.Must(t, err)
			testkit.Eventually(t, "the value ages out", func() bool {
				_, err := stream.GetMsg(ctx, evicted)
				return errors.Is(err, jetstream.ErrMsgNotFound)
			})

			w.expectImport(t, s, cli.ExitFailed)
		})
	}
}

// expectImport checks that fold artifacts and fold import both end with the code.
func (w *world) expectImport(t *testing.T, s shelf, code int) {
	t.Helper()
	from := []string{s.url, "--key", "node/a", "--bucket", "test"}
	w.expect(t, code, append([]string{"artifacts"}, from...)...)

	out := w.expect(t, code, append([]string{"import", "--to", filepath.Join(t.TempDir(), "store")}, from...)...)
	if code != cli.ExitOK {
		holdsAll(t, out, "outside the bucket's window")
	}
}

package natskv_test

import (
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// A bucket gets a max age after its fence. Fence refuses until the hint is followed, and then the token outlives the max age
// and a restart.
func TestServersKeepAFenceAcrossARestart(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		if !v.AtLeast(12) {
			return // it has no fences
		}
		p := natstest.NewProcess(t, v, "")
		r, ctx := rigOn(t, natskv.ConnectOptions{URL: p.URL()}, natskv.BucketConfig{}), testkit.Context(t)
		edit := func(change func(*jetstream.StreamConfig)) {
			s, err := r.js.Stream(ctx, "KV_b")
			wantErr(t, err, nil)
			config := s.CachedInfo().Config
			change(&config)
			_, err = r.js.UpdateStream(ctx, config)
			wantErr(t, err, nil)
		}
		_, err := r.bucket.InstallFence(ctx, "hold")
		wantErr(t, err, nil)

		edit(func(c *jetstream.StreamConfig) { c.MaxAge = time.Hour })
		_, err = runtime.Fence(ctx, r.bucket, "hold")
		wantUnsupported(t, err, "MessageTTL")
		edit(func(c *jetstream.StreamConfig) { c.AllowMsgTTL = true })
		_, err = runtime.Fence(ctx, r.bucket, "hold")
		wantUnsupported(t, err, "MarkerTTL")
		edit(func(c *jetstream.StreamConfig) { c.SubjectDeleteMarkerTTL = time.Second })
		_, err = runtime.Fence(ctx, r.bucket, "hold")
		wantErr(t, err, nil)

		edit(func(c *jetstream.StreamConfig) { c.MaxAge, c.Duplicates = time.Second, time.Second })
		_, err = r.bucket.Put(ctx, "younger", nil, kv.PutOptions{})
		wantErr(t, err, nil)
		testkit.Eventually(t, "the key has aged out", func() bool {
			_, err := r.bucket.Entry(ctx, "younger")
			return errors.Is(err, kv.ErrKeyNotFound)
		})
		p.Stop()
		wantErr(t, p.Restart(v), nil)
		record, err := rigOn(t, natskv.ConnectOptions{URL: p.URL()}, natskv.BucketConfig{}).bucket.FenceRecord(ctx)
		if err != nil || record.Token != "hold" {
			t.Errorf("after the restart: %+v, %v", record, err)
		}
	})
}

// Losing the empty token admits no other writer.
func TestFenceCanBeClearedWhereARestartRemovesIt(t *testing.T) {
	r := newRig(t, natskv.BucketConfig{MaxAge: time.Hour, MessageTTL: natskv.Required})
	for range 2 {
		_, err := runtime.Fence(testkit.Context(t), r.bucket, "")
		wantErr(t, err, nil)
	}
}

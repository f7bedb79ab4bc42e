package natskv_test

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestTTLIsKeptOrRefused(t *testing.T) {
	r := newRig(t, natskv.BucketConfig{MaxAge: time.Hour, MarkerTTL: time.Minute, History: 2})
	for ttl, setting := range map[time.Duration]string{
		-time.Millisecond: "MessageTTL", time.Second: "MarkerTTL", time.Minute: "", time.Hour: "",
		time.Hour + 1: "MaxAge", math.MaxInt64 / 2: "MaxAge", math.MaxInt64: "MessageTTL",
	} {
		before, batch := last(t, r.bucket), puts("a", "b")
		batch.Ops[1].Put.TTL = ttl
		_, single := r.bucket.Put(testkit.Context(t), "k", nil, kv.PutOptions{TTL: ttl})
		_, batched := r.bucket.WriteBatch(testkit.Context(t), batch)
		if setting == "" {
			wantErr(t, errors.Join(single, batched), nil)
			continue
		}
		wantUnsupported(t, single, setting)
		wantUnsupported(t, batched, setting)
		if last(t, r.bucket) != before {
			t.Errorf("TTL %v: something was written", ttl)
		}
	}
}

func TestTTLWorksOnceTheBucketAllowsIt(t *testing.T) {
	r := newRig(t, natskv.BucketConfig{})
	_, err := r.bucket.Put(testkit.Context(t), "k", nil, kv.PutOptions{TTL: time.Hour})
	wantUnsupported(t, err, "MessageTTL")
	s, err := r.js.Stream(testkit.Context(t), "KV_b")
	wantErr(t, err, nil)
	cfg := s.CachedInfo().Config
	cfg.AllowMsgTTL = true
	_, err = r.js.UpdateStream(testkit.Context(t), cfg)
	wantErr(t, err, nil)
	_, err = r.bucket.Put(testkit.Context(t), "k", nil, kv.PutOptions{TTL: time.Hour})
	wantErr(t, err, nil)
}

func TestShortenedMarkersAreADifference(t *testing.T) {
	r := newRig(t, natskv.BucketConfig{MaxAge: time.Minute, MarkerTTL: time.Hour})
	if got := fmt.Sprint(r.bucket.Differences()); got != "[MarkerTTL: want 1h0m0s, have 1m0s]" {
		t.Error(got)
	}
}

// The server closes the connection permanently on a protocol line that is too long.
func TestLongSubjects(t *testing.T) {
	for _, line := range []int{1024, 4096, 8192} {
		cfg := natskv.BucketConfig{MaxControlLine: line}
		r := newRig(t, cfg, natstest.Options{Tune: func(o *server.Options) { o.MaxControlLine = int32(line) }})
		ctx, value := testkit.Context(t), make([]byte, 100_000)
		for n := line - 100; n <= line; n++ {
			key := strings.Repeat("k", n)
			_, put := r.bucket.Create(ctx, key, value, kv.PutOptions{})
			_, del := r.bucket.Delete(ctx, key, kv.DeleteOptions{})
			_, batch := r.bucket.WriteBatch(ctx, puts("a", key))
			for _, err := range []error{put, del, batch} {
				if err != nil && (n == line-100 || !errors.Is(err, kv.ErrInvalidKey)) {
					t.Fatalf("key of %d bytes: %.200v", n, err)
				}
			}
		}
		long := strings.Repeat("x", line)
		_, err := r.bucket.Get(ctx, long)
		wantErr(t, err, kv.ErrKeyNotFound)
		for k, err := range r.bucket.Keys(ctx, prefixes(t, long+".")) {
			t.Errorf("listed %v, %.200v", k, err)
		}
		far, err := jetstream.NewWithDomain(r.nc, long)
		wantErr(t, err, nil)
		_, domain := natskv.Open(ctx, far, "b", cfg)
		_, name := natskv.Open(ctx, r.js, long, cfg)
		_, header := r.bucket.Put(ctx, "k", nil, kv.PutOptions{ContentType: strings.Repeat("x", 70_000)})
		if domain == nil || name == nil || header == nil {
			t.Errorf("domain: %v, name: %v, header: %v", domain, name, header)
		}
		r.put(t, "still", "connected")
	}
}

func TestUnderALimitTTLsCountOnceOneIsRead(t *testing.T) {
	r, ctx := newRig(t, natskv.BucketConfig{MessageTTL: natskv.Required, MaxAge: 2 * time.Hour}), testkit.Context(t)
	reader := r.open(t, natskv.BucketConfig{MaxAge: 2 * time.Hour})
	for _, ttl := range []time.Duration{0, time.Hour} {
		testkit.Value(r.bucket.Put(ctx, "a", nil, kv.PutOptions{TTL: ttl}))
		d := testkit.Value(openWatch(t, reader, kv.OpenRequest{}).Next(ctx, kv.Delivery{}, 1, 100))
		if got := d.Updates[0].TTL; got != ttl {
			t.Errorf("the TTL is read as %v, want %v", got, ttl)
		}
		if got := testkit.Value(reader.Info(ctx)).Retention.EvictsInside; got != (ttl > 0) {
			t.Errorf("after a value with the TTL %v, EvictsInside is %t, want %t", ttl, got, ttl > 0)
		}
	}
}

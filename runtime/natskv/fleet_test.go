package natskv_test

import (
	"errors"
	"fmt"
	"slices"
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

// lasting keeps the server from removing an unused consumer during a test.
var lasting = natskv.BucketConfig{Watch: natskv.WatchConfig{InactiveThreshold: time.Hour}}

func (r *rig) wantOnly(t *testing.T, watches ...kv.Watch) {
	t.Helper()
	var got, want []string
	for name := range testkit.Value(r.js.Stream(testkit.Context(t), "KV_b")).ConsumerNames(testkit.Context(t)).Name() {
		got = append(got, name)
	}
	for _, w := range watches {
		want = append(want, w.Info().Consumer)
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("consumers %q, want %q", got, want)
	}
}

func openWatch(t *testing.T, b *natskv.Bucket, req kv.OpenRequest) kv.Watch {
	t.Helper()
	w := testkit.Value(b.Open(testkit.Context(t), req))
	t.Cleanup(func() { _ = w.Close(testkit.Context(t)) })
	return w
}

func TestAbandonedConsumerIsRemovedUnlessInUse(t *testing.T) {
	r := newRig(t, lasting)
	r.put(t, "a", "1")
	nc := testkit.Value(r.Connect())
	defer nc.Close()
	first := openWatch(t, testkit.Value(natskv.Bind(testkit.Context(t), testkit.Value(jetstream.New(nc)), "b", lasting)), kv.OpenRequest{})
	waiting := func(want bool) {
		testkit.Eventually(t, fmt.Sprint("a request waits: ", want), func() bool {
			c := testkit.Value(r.js.Consumer(testkit.Context(t), "KV_b", first.Info().Consumer))
			return c.CachedInfo().NumWaiting > 0 == want
		})
	}
	waiting(true)
	ofCopy := openWatch(t, r.bucket, kv.OpenRequest{Abandoned: first.Info().Consumer})
	r.wantOnly(t, first, ofCopy)
	nc.Close()
	waiting(false)
	r.wantOnly(t, ofCopy, openWatch(t, r.bucket, kv.OpenRequest{Abandoned: first.Info().Consumer}))
}

func TestLostDeleteIsSentAgain(t *testing.T) {
	r := newRig(t, lasting)
	p := newProxy(t, r, answer{subject: "CONSUMER.DELETE", reply: `{"error":{"code":500,"description":"not now"}}`})
	b := testkit.Value(natskv.Bind(testkit.Context(t), p.js, "b", lasting))
	if err := testkit.Value(b.Open(testkit.Context(t), kv.OpenRequest{})).Close(testkit.Context(t)); err == nil {
		t.Fatal("the delete was not lost")
	}
	w := openWatch(t, b, kv.OpenRequest{})
	testkit.Eventually(t, "one consumer is left", func() bool { return testkit.Value(r.bucket.Info(testkit.Context(t))).Consumers == 1 })
	r.wantOnly(t, w)
}

func TestConsumerLimit(t *testing.T) {
	r := newRig(t, lasting, natstest.Options{Tune: func(o *server.Options) { o.JetStreamLimits.DefaultMaxConsumers = 1 }})
	testkit.Value(r.js.CreateKeyValue(testkit.Context(t), jetstream.KeyValueConfig{Bucket: "foreign"}))
	foreign := testkit.Value(natskv.Bind(testkit.Context(t), r.js, "foreign", lasting))
	for _, b := range []*natskv.Bucket{r.bucket, r.bucket, foreign} {
		openWatch(t, b, kv.OpenRequest{})
	}
	_, err := foreign.Open(testkit.Context(t), kv.OpenRequest{})
	var hinted interface{ Hint() string }
	if !errors.As(err, &hinted) || !strings.Contains(hinted.Hint(), "foreign --fix --max-consumers") {
		t.Errorf("one consumer too many: %v", err)
	}
}

func TestBucketIsCreatedUnderALimitOfTheAccount(t *testing.T) {
	r := newRig(t, lasting)
	limits := map[string]server.JetStreamAccountLimits{"": {MaxMemory: -1, MaxStore: -1, MaxStreams: -1, MaxConsumers: 3}}
	testkit.Must(t, r.Server.Server().GlobalAccount().UpdateJetStreamLimits(limits))
	testkit.Value(natskv.Open(testkit.Context(t), r.js, "limited", natskv.BucketConfig{}))
}

func TestLazyBucketsThatAreNotCreated(t *testing.T) {
	r := newRig(t, natskv.BucketConfig{})
	for name, c := range map[string]struct {
		open func(jetstream.JetStream, string, natskv.BucketConfig) (*natskv.Bucket, error)
		req  kv.OpenRequest
	}{"bound": {open: natskv.LazyBind}, "resumed": {natskv.Lazy, kv.OpenRequest{After: kv.CursorAt(3)}}} {
		b := testkit.Value(c.open(r.js, name, natskv.BucketConfig{}))
		_, watchErr := b.Open(testkit.Context(t), c.req)
		_, putErr := b.Put(testkit.Context(t), "a", nil, kv.PutOptions{})
		if !errors.Is(watchErr, kv.ErrBucketNotFound) || !errors.Is(putErr, kv.ErrBucketNotFound) {
			t.Errorf("%s: watch: %v; put: %v", name, watchErr, putErr)
		}
		testkit.Value(r.js.CreateKeyValue(testkit.Context(t), jetstream.KeyValueConfig{Bucket: name}))
		testkit.Value(b.Put(testkit.Context(t), "a", nil, kv.PutOptions{}))
	}
}

func TestNoTTLsHoldsUntilOneIsRead(t *testing.T) {
	r := newRig(t, natskv.BucketConfig{MessageTTL: natskv.Required})
	stated := r.open(t, natskv.BucketConfig{NoTTLs: true})
	if _, err := stated.Put(testkit.Context(t), "a", nil, kv.PutOptions{TTL: time.Hour}); !errors.Is(err, kv.ErrUnsupported) {
		t.Errorf("a write with a TTL: %v", err)
	}
	for _, ttl := range []time.Duration{0, time.Hour} {
		testkit.Value(r.bucket.Put(testkit.Context(t), "a", nil, kv.PutOptions{TTL: ttl}))
		d := testkit.Value(openWatch(t, stated, kv.OpenRequest{}).Next(testkit.Context(t), kv.Delivery{}, 1, 100))
		if got := testkit.Value(stated.Info(testkit.Context(t))).Retention; d.Updates[0].TTL != ttl || got.EvictsCurrentValues != (ttl > 0) {
			t.Errorf("TTL %v was read as %v; retention %+v", ttl, d.Updates[0].TTL, got)
		}
	}
}

// Each update follows a gap, which is too young to hold an evicted message.
func TestScopedWatchDoesNotAskAtEachUpdate(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		const updates = 200
		r := newRig(t, natskv.BucketConfig{MaxAge: 24 * time.Hour})
		r.put(t, "other.0", "")
		p := newProxy(t, r)
		w := proxied(t, r, p, prefixes(t, "own."), natskv.WatchConfig{})
		before := p.count("STREAM.INFO")
		for i := range updates {
			r.put(t, fmt.Sprint("other.", i), "")
			w.until(t, r.put(t, fmt.Sprint("own.", i), ""))
		}
		// The first gap is checked. The next check is due after a second, and no time has passed.
		if n := p.count("STREAM.INFO") - before; n > 1 {
			t.Errorf("%d requests for %d updates, want at most 1", n, updates)
		}
	})
}

func TestOnGap(t *testing.T) {
	r := newRig(t, natskv.BucketConfig{DiscardOld: true, MaxBytes: 20_000, Watch: natskv.WatchConfig{Batch: 2}})
	cursor := kv.CursorAt(r.put(t, "first", ""))
	reported := openWatch(t, r.bucket, kv.OpenRequest{After: cursor, OnGap: kv.GapReported})
	r.fill(t, 2000, func(i int) string { return fmt.Sprint("k", i) })
	if _, err := r.bucket.Open(testkit.Context(t), kv.OpenRequest{After: cursor, OnGap: kv.GapReported}); !errors.Is(err, kv.ErrCursorExpired) {
		t.Errorf("a resume under GapReported: %v", err)
	}
	for w, want := range map[kv.Watch]bool{reported: true, openWatch(t, r.bucket, kv.OpenRequest{After: cursor, OnGap: kv.GapIgnored}): false} {
		skipped, ctx := false, testkit.Context(t)
		for d := (kv.Delivery{}); d.Frontier < 2001; skipped = skipped || d.Skipped {
			d = testkit.Value(w.Next(ctx, kv.Delivery{}, 100, 1<<20))
		}
		if skipped != want {
			t.Errorf("Skipped was %v, want %v", skipped, want)
		}
	}
}

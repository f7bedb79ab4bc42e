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

	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func must[T any](v T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// lasting keeps the server from removing an unused consumer during a test.
var lasting = natskv.BucketConfig{Watch: natskv.WatchConfig{InactiveThreshold: time.Hour}}

func (r *rig) wantOnly(t *testing.T, watches ...kv.Watch) {
	t.Helper()
	var got, want []string
	for name := range must(r.js.Stream(bounded(t), "KV_b"))(t).ConsumerNames(bounded(t)).Name() {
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
	w := must(b.Open(bounded(t), req))(t)
	t.Cleanup(func() { _ = w.Close(bounded(t)) })
	return w
}

func TestAbandonedConsumerIsRemovedUnlessInUse(t *testing.T) {
	r := newRig(t, lasting)
	r.put(t, "a", "1")
	nc := must(r.Connect())(t)
	defer nc.Close()
	first := openWatch(t, must(natskv.Bind(bounded(t), must(jetstream.New(nc))(t), "b", lasting))(t), kv.OpenRequest{})
	waiting := func(want bool) {
		err := poll(bounded(t), func() (bool, error) {
			c, err := r.js.Consumer(bounded(t), "KV_b", first.Info().Consumer)
			return err == nil && c.CachedInfo().NumWaiting > 0 == want, err
		})
		must(0, err)(t)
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
	b := must(natskv.Bind(bounded(t), p.js, "b", lasting))(t)
	if err := must(b.Open(bounded(t), kv.OpenRequest{}))(t).Close(bounded(t)); err == nil {
		t.Fatal("the delete was not lost")
	}
	w := openWatch(t, b, kv.OpenRequest{})
	must(0, poll(bounded(t), func() (bool, error) {
		info, err := r.bucket.Info(bounded(t))
		return info.Consumers == 1, err
	}))(t)
	r.wantOnly(t, w)
}

func TestConsumerLimit(t *testing.T) {
	r := newRig(t, lasting, natstest.Options{Tune: func(o *server.Options) { o.JetStreamLimits.DefaultMaxConsumers = 1 }})
	must(r.js.CreateKeyValue(bounded(t), jetstream.KeyValueConfig{Bucket: "foreign"}))(t)
	foreign := must(natskv.Bind(bounded(t), r.js, "foreign", lasting))(t)
	for _, b := range []*natskv.Bucket{r.bucket, r.bucket, foreign} {
		openWatch(t, b, kv.OpenRequest{})
	}
	_, err := foreign.Open(bounded(t), kv.OpenRequest{})
	var hinted interface{ Hint() string }
	if !errors.As(err, &hinted) || !strings.Contains(hinted.Hint(), "foreign --fix --max-consumers") {
		t.Errorf("one consumer too many: %v", err)
	}
}

func TestBucketIsCreatedUnderALimitOfTheAccount(t *testing.T) {
	r := newRig(t, lasting)
	limits := map[string]server.JetStreamAccountLimits{"": {MaxMemory: -1, MaxStore: -1, MaxStreams: -1, MaxConsumers: 3}}
	must(0, r.Server.Server().GlobalAccount().UpdateJetStreamLimits(limits))(t)
	must(natskv.Open(bounded(t), r.js, "limited", natskv.BucketConfig{}))(t)
}

func TestLazyBucketsThatAreNotCreated(t *testing.T) {
	r := newRig(t, natskv.BucketConfig{})
	for name, c := range map[string]struct {
		open func(jetstream.JetStream, string, natskv.BucketConfig) (*natskv.Bucket, error)
		req  kv.OpenRequest
	}{"bound": {open: natskv.LazyBind}, "resumed": {natskv.Lazy, kv.OpenRequest{After: kv.CursorAt(3)}}} {
		b := must(c.open(r.js, name, natskv.BucketConfig{}))(t)
		_, watchErr := b.Open(bounded(t), c.req)
		_, putErr := b.Put(bounded(t), "a", nil, kv.PutOptions{})
		if !errors.Is(watchErr, kv.ErrBucketNotFound) || !errors.Is(putErr, kv.ErrBucketNotFound) {
			t.Errorf("%s: watch: %v; put: %v", name, watchErr, putErr)
		}
		must(r.js.CreateKeyValue(bounded(t), jetstream.KeyValueConfig{Bucket: name}))(t)
		must(b.Put(bounded(t), "a", nil, kv.PutOptions{}))(t)
	}
}

func TestNoTTLsHoldsUntilOneIsRead(t *testing.T) {
	r := newRig(t, natskv.BucketConfig{MessageTTL: natskv.Required})
	stated := r.open(t, natskv.BucketConfig{NoTTLs: true})
	if _, err := stated.Put(bounded(t), "a", nil, kv.PutOptions{TTL: time.Hour}); !errors.Is(err, kv.ErrUnsupported) {
		t.Errorf("a write with a TTL: %v", err)
	}
	for _, ttl := range []time.Duration{0, time.Hour} {
		must(r.bucket.Put(bounded(t), "a", nil, kv.PutOptions{TTL: ttl}))(t)
		d := must(openWatch(t, stated, kv.OpenRequest{}).Next(bounded(t), kv.Delivery{}, 1, 100))(t)
		if got := must(stated.Info(bounded(t)))(t).Retention; d.Updates[0].TTL != ttl || got.EvictsCurrentValues != (ttl > 0) {
			t.Errorf("TTL %v was read as %v; retention %+v", ttl, d.Updates[0].TTL, got)
		}
	}
}

// Each update follows a gap, which is too young to hold an evicted message.
func TestScopedWatchDoesNotAskAtEachUpdate(t *testing.T) {
	const updates = 200
	r := newRig(t, natskv.BucketConfig{MaxAge: 24 * time.Hour})
	r.put(t, "other.0", "")
	p := newProxy(t, r)
	w := proxied(t, r, p, prefixes(t, "own."), natskv.WatchConfig{})
	began, before := time.Now(), p.count("STREAM.INFO")
	for i := range updates {
		r.put(t, fmt.Sprint("other.", i), "")
		w.until(t, r.put(t, fmt.Sprint("own.", i), ""))
	}
	if n, allowed := p.count("STREAM.INFO")-before, 3+2*int(time.Since(began).Seconds()); n > allowed {
		t.Errorf("%d requests for %d updates, want at most %d", n, updates, allowed)
	}
}

func TestOnGap(t *testing.T) {
	r := newRig(t, natskv.BucketConfig{DiscardOld: true, MaxBytes: 20_000, Watch: natskv.WatchConfig{Batch: 2}})
	cursor := kv.CursorAt(r.put(t, "first", ""))
	reported := openWatch(t, r.bucket, kv.OpenRequest{After: cursor, OnGap: kv.GapReported})
	r.fill(t, 2000, func(i int) string { return fmt.Sprint("k", i) })
	if _, err := r.bucket.Open(bounded(t), kv.OpenRequest{After: cursor, OnGap: kv.GapReported}); !errors.Is(err, kv.ErrCursorExpired) {
		t.Errorf("a resume under GapReported: %v", err)
	}
	for w, want := range map[kv.Watch]bool{reported: true, openWatch(t, r.bucket, kv.OpenRequest{After: cursor, OnGap: kv.GapIgnored}): false} {
		skipped := false
		for d := (kv.Delivery{}); d.Frontier < 2001; skipped = skipped || d.Skipped {
			d = must(w.Next(bounded(t), kv.Delivery{}, 100, 1<<20))(t)
		}
		if skipped != want {
			t.Errorf("Skipped was %v, want %v", skipped, want)
		}
	}
}

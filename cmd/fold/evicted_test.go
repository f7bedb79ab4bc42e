package main

import (
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestEvictionLimitsReached(t *testing.T) {
	byAge := evictionLimits{hasMaxAge: true}
	byBytes := evictionLimits{bytes: 10_000}
	byMessages := evictionLimits{messages: 100}
	for _, c := range []struct {
		name   string
		limits evictionLimits
		age    time.Duration
		log    kv.LogInfo
		want   bool
	}{
		{"young", byAge, time.Minute, kv.LogInfo{Last: 9, Messages: 1}, false},
		{"old", byAge, time.Hour, kv.LogInfo{Last: 9, Messages: 1}, true},
		{"old, with every message", byAge, time.Hour, kv.LogInfo{Last: 9, Messages: 9}, false},
		{"never written", byAge, time.Hour, kv.LogInfo{}, false},
		{"emptied under a lower max age", byAge, time.Minute, kv.LogInfo{Last: 9}, true},
		{"young mirror", byAge, time.Minute, kv.LogInfo{Last: 9, Messages: 1, Mirror: true}, true},
		{"few bytes", byBytes, 0, kv.LogInfo{First: 2, Last: 900, Messages: 1, Bytes: 100}, false},
		{"half of the bytes", byBytes, 0, kv.LogInfo{First: 2, Last: 900, Messages: 50, Bytes: 5000}, true},
		{"with its first message", byBytes, 0, kv.LogInfo{First: 1, Last: 900, Messages: 50, Bytes: 5000}, false},
		{"few messages", byMessages, 0, kv.LogInfo{First: 2, Last: 900, Messages: 2}, false},
		{"too few writes", byMessages, 0, kv.LogInfo{First: 2, Last: 100, Messages: 99}, false},
		{"full of messages", byMessages, 0, kv.LogInfo{First: 2, Last: 101, Messages: 100}, true},
	} {
		c.log.Created = time.Unix(1e9, 0)
		c.log.ServerTime = c.log.Created.Add(c.age)
		c.log.Retention = kv.Retention{MaxAge: time.Hour, Complete: c.log.Messages == c.log.Last}
		if got := c.limits.reached(c.log); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

// reconfigure changes the settings of the bucket's stream.
func (w *applyWorld) reconfigure(change func(*jetstream.StreamConfig)) {
	ctx := testkit.Context(w.t)
	config := testkit.Value(w.js.Stream(ctx, "KV_test")).CachedInfo().Config
	change(&config)
	_, err := w.js.UpdateStream(ctx, config)
	testkit.Must(w.t, err)
}

func TestOnlyABucketThatEvictsIsAsked(t *testing.T) {
	w := newApplyWorld(t)
	ctx := testkit.Context(t)
	w.reconfigure(func(c *jetstream.StreamConfig) { c.MaxBytes = 1 << 20 })
	b := testkit.Value(natskv.Bind(ctx, w.js, "test", natskv.BucketConfig{}))

	before := w.js.Conn().Stats().OutMsgs
	evicted, err := mayHaveEvicted(ctx, b)
	if requests := w.js.Conn().Stats().OutMsgs - before; evicted || err != nil || requests != 0 {
		t.Errorf("got %v, %v after %d requests, want false without a request", evicted, err, requests)
	}

	w.reconfigure(func(c *jetstream.StreamConfig) {
		c.Discard = jetstream.DiscardOld
		c.MaxMsgs = 7
		c.MaxAge = time.Hour
	})
	got := limitsOf(testkit.Value(natskv.Bind(ctx, w.js, "test", natskv.BucketConfig{})))
	if want := (evictionLimits{hasMaxAge: true, bytes: 1 << 20, messages: 7}); got != want {
		t.Errorf("got the limits %+v, want %+v", got, want)
	}
}

func TestAgeOutMarkerShowsAnEviction(t *testing.T) {
	w := newApplyWorld(t)
	ctx := testkit.Context(t)
	w.reconfigure(func(c *jetstream.StreamConfig) {
		c.AllowMsgTTL = true
		c.SubjectDeleteMarkerTTL = time.Hour
	})
	w.expect("put Route {\"tenant\":\"t\",\"domain\":\"d0\"} --ttl 1s", cli.ExitOK)
	testkit.Eventually(t, "the row expires", func() bool {
		last, err := w.bucket.Entry(ctx, "route.t.d0")
		return err == nil && last.Op == kv.OpAgedOut
	})

	w.expect("get Route", cli.ExitOK, "`fold rows DIR Route`")
	w.expect("get Route tenant=t domain=d0", cli.ExitFailed, "`fold rows DIR Route tenant=t domain=d0`")

	w.routes(2, "n")
	w.expect("apply -f DIR/rows --yes --undo DIR/undo.yaml", cli.ExitOK, "adds 1 row that", "fold revert DIR")
	w.expect("apply -f DIR/undo.yaml --yes --force", cli.ExitFailed, "- Route t d1\n", "1 to delete")
}

func TestFormatOfIncompleteUndo(t *testing.T) {
	w := newApplyWorld(t)
	w.reconfigure(func(c *jetstream.StreamConfig) {
		c.Discard = jetstream.DiscardOld
		c.MaxMsgs = 1
	})
	w.raw("route.t.d0", "")
	w.raw("route.t.other", "")

	w.routes(1, "n")
	w.expect("apply -f DIR/rows --yes --undo DIR/undo.json", cli.ExitOK)

	saved := string(testkit.Value(os.ReadFile(w.dir + "/undo.json")))
	saved = regexp.MustCompile(`[0-9a-f]{24}`).ReplaceAllString(saved, "HASH")
	saved = regexp.MustCompile(`[-0-9]+T[0-9:.]+Z`).ReplaceAllString(saved, "TIME")
	const want = `{"$undo":"test HASH incomplete after 2 until 3 created TIME"}` + "\n"
	testkit.Released(t, "an incomplete undo file", saved, want)
}

func TestYoungBucketMayHaveEvictedUnderALowerMaxAge(t *testing.T) {
	for first, want := range map[uint64]bool{1: false, 2: true} {
		log := kv.LogInfo{Retention: kv.Retention{EvictsCurrentValues: true, MaxAge: time.Hour, First: first}}
		if got := mayHaveExpired(log); got != want {
			t.Errorf("with the first revision %d: got %t, want %t", first, got, want)
		}
	}
}

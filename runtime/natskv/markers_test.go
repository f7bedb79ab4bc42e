package natskv_test

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/protocol"
)

// The log's reported markers and retention, for each configuration of the bucket.
func TestMarkerRules(t *testing.T) {
	for name, c := range map[string]struct {
		cfg    natskv.BucketConfig
		rules  protocol.MarkerRules
		safety protocol.MarkerSafety
		evicts bool
		inside bool
	}{
		"Default":      {natskv.BucketConfig{}, protocol.MarkerRules{Purge: true, Rollup: true}, protocol.MarkersUnsealed, false, false},
		"Sealed":       {natskv.BucketConfig{Sealed: true}, protocol.MarkerRules{}, protocol.MarkersSealed, false, false},
		"SealedMaxAge": {natskv.BucketConfig{Sealed: true, MaxAge: time.Hour}, protocol.MarkerRules{}, protocol.MarkersSealed, true, false},
		"MarkerTTL": {
			natskv.BucketConfig{MarkerTTL: time.Minute},
			protocol.MarkerRules{Purge: true, Rollup: true, MessageTTL: true, MarkerTTL: int64(time.Minute)}, protocol.MarkersUnsealed, true, true,
		},
		"MessageTTL": {
			natskv.BucketConfig{MessageTTL: natskv.Required},
			protocol.MarkerRules{Purge: true, Rollup: true, MessageTTL: true}, protocol.MarkersUnsealed, true, true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, c.cfg)
			info, err := r.bucket.Info(testkit.Context(t))
			if err != nil {
				t.Fatal(err)
			}
			watched := r.watch(t, kv.OpenRequest{}).Info()
			for _, got := range []kv.LogInfo{info, watched} {
				if got.Markers != c.rules || protocol.MarkersCanVanish(got.Markers, int64(time.Second)) != c.safety {
					t.Errorf("markers %+v, want %+v and %v", got.Markers, c.rules, c.safety)
				}
				if got.Retention.EvictsCurrentValues != c.evicts || got.Retention.EvictsInside != c.inside {
					t.Errorf("retention %+v", got.Retention)
				}
			}
		})
	}
}

// A sealed bucket takes deletes and refuses every way to take a marker out; the server does not unseal it.
func TestSealedBucket(t *testing.T) {
	r := newRig(t, natskv.BucketConfig{Sealed: true})
	r.put(t, "k", "v")
	_, err := r.bucket.Delete(testkit.Context(t), "k", kv.DeleteOptions{Purge: true})
	wantErr(t, err, kv.ErrUnsupported)
	rev := r.delete(t, "k")
	if d := r.bucket.Differences(); len(d) != 0 {
		t.Error(d)
	}
	s, err := r.js.Stream(testkit.Context(t), "KV_b")
	if err != nil {
		t.Fatal(err)
	}
	bucket, err := r.js.KeyValue(testkit.Context(t), "b")
	if err != nil {
		t.Fatal(err)
	}
	for what, err := range map[string]error{
		"purge":             s.Purge(testkit.Context(t)),
		"purge of a key":    s.Purge(testkit.Context(t), jetstream.WithPurgeSubject("$KV.b.k")),
		"delete message":    s.DeleteMsg(testkit.Context(t), rev),
		"secure delete":     s.SecureDeleteMsg(testkit.Context(t), rev),
		"purge of a KV key": bucket.Purge(testkit.Context(t), "k"),
		"PurgeDeletes":      bucket.PurgeDeletes(testkit.Context(t), jetstream.DeleteMarkersOlderThan(-1)),
	} {
		if err == nil {
			t.Errorf("%s: done", what)
		}
	}
	for what, edit := range map[string]func(*jetstream.StreamConfig){
		"purges":         func(c *jetstream.StreamConfig) { c.DenyPurge = false },
		"deletes":        func(c *jetstream.StreamConfig) { c.DenyDelete = false },
		"rollups":        func(c *jetstream.StreamConfig) { c.AllowRollup = true },
		"both":           func(c *jetstream.StreamConfig) { c.AllowRollup, c.DenyPurge = true, false },
		"server markers": func(c *jetstream.StreamConfig) { c.SubjectDeleteMarkerTTL = time.Minute },
	} {
		cfg := s.CachedInfo().Config
		edit(&cfg)
		if _, err := r.js.UpdateStream(testkit.Context(t), cfg); err == nil {
			t.Errorf("%s were allowed again", what)
		}
	}
	if e, err := r.bucket.Entry(testkit.Context(t), "k"); err != nil || e.Op != kv.OpDelete || e.Version != kv.Revision(rev) {
		t.Errorf("the marker is %+v, %v", e, err)
	}
}

// Per-message TTLs can be switched on for a sealed bucket. The next read then reports it as unsealed. The server can't switch
// them off again.
func TestMessageTTLUnseals(t *testing.T) {
	r := newRig(t, natskv.BucketConfig{Sealed: true})
	s, err := r.js.Stream(testkit.Context(t), "KV_b")
	if err != nil {
		t.Fatal(err)
	}
	cfg := s.CachedInfo().Config
	for _, on := range []bool{true, false} {
		cfg.AllowMsgTTL = on
		if _, err := r.js.UpdateStream(testkit.Context(t), cfg); (err == nil) != on {
			t.Fatalf("message TTLs %v: %v", on, err)
		}
		info, err := r.bucket.Info(testkit.Context(t))
		if err != nil || info.Markers != (protocol.MarkerRules{MessageTTL: true}) || !info.Retention.EvictsInside {
			t.Fatalf("%+v, %v", info, err)
		}
		if got := protocol.MarkersCanVanish(info.Markers, int64(time.Second)); got != protocol.MarkersUnsealed {
			t.Fatal(got)
		}
	}
	if d := r.open(t, natskv.BucketConfig{Sealed: true}).Differences(); len(d) != 1 || d[0].String() != "MessageTTL: want false, have true" {
		t.Errorf("differences %v", d)
	}
}

// A value can vanish from the middle of the log without changing the first revision, so no listing can be trusted.
func TestAgeingFromInsideIsEviction(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		r := newRig(t, natskv.BucketConfig{MessageTTL: natskv.Required})
		r.put(t, "anchor", "v")
		if _, err := r.bucket.Put(testkit.Context(t), "aged", []byte("v"), kv.PutOptions{TTL: time.Second}); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "the value has aged out", func() bool { return testkit.Value(r.bucket.Info(testkit.Context(t))).Messages == 1 })
		info, err := r.bucket.Info(testkit.Context(t))
		if err != nil || info.First != 1 || info.Last != 2 {
			t.Fatalf("%+v, %v", info, err)
		}
		if got := protocol.ListingTruth(info.Retention.Protocol(), false); got != protocol.TruthNo || !protocol.HasEvicted(info.Retention.Protocol()) {
			t.Errorf("the listing is the truth: %v", got)
		}
	})
}

package natskv_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// proxied opens a watch through a proxy, after revision 1 of a bucket that evicts and holds that alone, and reads its first
// frontier.
func proxied(t *testing.T, r *rig, p *proxy, scope kv.Scope, w natskv.WatchConfig) *watched {
	t.Helper()
	b, err := natskv.Bind(testkit.Context(t), p.js, "b", natskv.BucketConfig{Watch: w})
	if err != nil {
		t.Fatal(err)
	}
	direct := r.bucket
	r.bucket = b
	defer func() { r.bucket = direct }()
	got := r.watch(t, kv.OpenRequest{Scope: scope, After: kv.CursorAt(1)})
	if u := got.until(t, 1); len(u) != 0 {
		t.Fatal(u.text())
	}
	return got
}

func newEvictingRig(t *testing.T) *rig {
	t.Helper()
	r := newRig(t, natskv.BucketConfig{DiscardOld: true, MaxBytes: 1 << 20})
	r.put(t, "k.1", "v")
	return r
}

// If retention removes undelivered messages and nothing follows, there is no gap between deliveries. Only the probe sees that the
// head moved with nothing pending. That is an expiry, and no frontier passes it.
func TestNothingPendingAfterAnEvictionIsAnExpiry(t *testing.T) {
	for name, scope := range map[string]kv.Scope{"All": kv.AllKeys(), "Prefix": prefixes(t, "k.")} {
		t.Run(name, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				r := newEvictingRig(t)
				pull := answer{subject: "CONSUMER.MSG.NEXT"} // the request gets lost, so nothing is delivered
				p := newProxy(t, r, pull)
				w := proxied(t, r, p, scope, natskv.WatchConfig{Batch: 10, ProbeEvery: 50 * time.Millisecond})
				for _, key := range []string{"k.2", "k.3", "k.4", "k.5"} {
					r.put(t, key, "v")
				}
				s, err := r.js.Stream(testkit.Context(t), "KV_b")
				if err != nil {
					t.Fatal(err)
				}
				if err := s.Purge(testkit.Context(t), jetstream.WithPurgeSequence(6)); err != nil {
					t.Fatal(err)
				}
				d, err := w.Next(testkit.Context(t), kv.Delivery{}, 100, 1<<20)
				var expired *kv.ExpiredError
				if !errors.As(err, &expired) || expired.First != 6 || expired.Cursor != kv.CursorAt(1) {
					t.Fatalf("%d updates, frontier %d, %v", len(d.Updates), d.Frontier, err)
				}
			})
		})
	}
}

// anotherLog returns the stream's info with another creation time.
func anotherLog(t *testing.T, r *rig) answer {
	t.Helper()
	return editedInfo(t, r, func(i *jetstream.StreamInfo) { i.Created = i.Created.Add(time.Nanosecond) })
}

// A bucket that was re-created under a live watch may differ only in its creation time. The next read of its bounds detects that:
// the probe of a quiet watch, the guard after a gap, or the last check of an open.
func TestRecreatedUnderAWatch(t *testing.T) {
	lost := func(t *testing.T, w *watched) {
		t.Helper()
		d, err := w.Next(testkit.Context(t), kv.Delivery{}, 100, 1<<20)
		if !errors.Is(err, kv.ErrWatchLost) || !strings.Contains(err.Error(), "re-created") {
			t.Fatalf("%d updates, frontier %d, %v", len(d.Updates), d.Frontier, err)
		}
	}
	t.Run("Probe", func(t *testing.T) {
		r := newEvictingRig(t)
		p := newProxy(t, r)
		w := proxied(t, r, p, kv.AllKeys(), natskv.WatchConfig{ProbeEvery: 50 * time.Millisecond})
		p.then(anotherLog(t, r))
		lost(t, w)
	})
	t.Run("Guard", func(t *testing.T) {
		r := newEvictingRig(t)
		p := newProxy(t, r)
		w := proxied(t, r, p, prefixes(t, "k."), natskv.WatchConfig{ProbeEvery: time.Hour})
		p.then(anotherLog(t, r))
		r.put(t, "other", "v")
		r.put(t, "k.2", "v")
		lost(t, w)
	})
	t.Run("Open", func(t *testing.T) {
		r := newEvictingRig(t)
		p := newProxy(t, r)
		b, err := natskv.Bind(testkit.Context(t), p.js, "b", natskv.BucketConfig{})
		if err != nil {
			t.Fatal(err)
		}
		s, err := r.js.Stream(testkit.Context(t), "KV_b")
		if err != nil {
			t.Fatal(err)
		}
		p.then(answer{subject: "STREAM.INFO", reply: oldInfo(t, s)}, anotherLog(t, r))
		w, err := b.Open(testkit.Context(t), kv.OpenRequest{After: kv.CursorAt(1)})
		if err == nil {
			t.Fatalf("opened a watch of %+v", w.Info())
		}
		if !strings.Contains(err.Error(), "check consumer") || !strings.Contains(err.Error(), "replaced") {
			t.Fatal(err)
		}
		r.wantConsumers(t, 0)
	})
}

package natskv_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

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

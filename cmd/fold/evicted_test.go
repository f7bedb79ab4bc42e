package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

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
}

// undoOfAnAdd fills a seventh of a bucket that discards its oldest values, changes its first row, and adds a row with
// an undo file.
func undoOfAnAdd(t *testing.T, maxValueSize int32) *applyWorld {
	w := newApplyWorld(t)
	w.reconfigure(func(c *jetstream.StreamConfig) {
		c.Discard = jetstream.DiscardOld
		c.MaxBytes = 64 << 10
		c.MaxMsgSize = maxValueSize
	})
	for key := range strings.SplitSeq("a b c d e f g h i a", " ") {
		w.raw("other."+key, strings.Repeat("x", 1000))
	}

	w.routes(1, "n")
	w.expect("apply -f DIR/rows --yes --undo DIR/undo.yaml", cli.ExitOK)
	return w
}

func TestUndoIsCompleteIfTheBucketWasNeverFull(t *testing.T) {
	w := undoOfAnAdd(t, 2000)
	w.expect("apply -f DIR/undo.yaml --yes --force", cli.ExitOK, "1 to delete")
}

func TestDryRunOfAnIncompleteUndoFails(t *testing.T) {
	w := undoOfAnAdd(t, -1)
	w.expect("apply -f DIR/undo.yaml --dry-run --force", cli.ExitFailed, "not fully undone")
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

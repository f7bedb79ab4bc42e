package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

func TestChunksHoldFewValuesAndOutlastAMarker(t *testing.T) {
	w, ctx := abc(t), testkit.Context(t)
	w.remove(t, "route.t.a")
	marker := plan.Stored{Op: kv.OpDelete, Revision: w.last(t)}
	log, err := w.bucket.Info(ctx)
	testkit.Must(t, err)
	stream, err := w.js.Stream(ctx, "KV_test")
	testkit.Must(t, err)
	testkit.Must(t, stream.Purge(ctx, jetstream.WithPurgeSubject("$KV.test.route.t.a")))

	const rows = 32
	c, err := (&pair{bucket: w.bucket, prog: &progress{}}).newChunks(ctx, log, "", rows+1)
	testkit.Must(t, err)
	testkit.Must(t, c.write(ctx, func(add func(plan.Change) error) error {
		value := make([]byte, chunkBytes/rows)
		for i := range rows {
			value[0] = byte(i)
			testkit.Must(t, add(plan.Change{Kind: plan.Add, Key: fmt.Sprint("big.", i), New: plan.Value{Bytes: value}}))
		}
		if len(c.pending) != 0 {
			t.Errorf("%d values of a full chunk are held", len(c.pending))
		}
		return add(plan.Change{Kind: plan.Add, Key: "route.t.a", Old: marker, New: plan.Value{Bytes: []byte("back")}})
	}))
	if c.written != rows+1 || w.entry(t, "big.7").Value[0] != 7 || string(w.entry(t, "route.t.a").Value) != "back" {
		t.Errorf("wrote %d rows, conflicts %v", c.written, c.conflicts)
	}
	if last := w.last(t); c.log.Last != last {
		t.Errorf("another chunk would accept a bucket that went back from revision %d to %d", last, c.log.Last)
	}
}

func TestRestoreWarnsOfALaterCompaction(t *testing.T) {
	t.Parallel()
	w := abc(t)
	ctx := testkit.Context(t)
	lose := func(key string) {
		stream := testkit.Value(w.js.Stream(ctx, "KV_test"))
		testkit.Must(t, stream.Purge(ctx, jetstream.WithPurgeSubject("$KV.test."+key)))
	}
	deleteAndCompact := func(key string) {
		w.remove(t, key)
		testkit.Must(t, w.bucket.Trimmer().Record(ctx, trim.Record{UpTo: w.last(t)}))
		lose(key)
	}

	w.put(t, "d")
	backup := t.TempDir()
	testkit.Must(t, w.node(t, backup).Close())

	const warning = "was compacted after"
	check := func(want bool, code int, flags ...string) {
		t.Helper()
		out := w.expect(t, code, append([]string{"restore-bucket", backup}, flags...)...)
		if got := strings.Contains(out, warning); got != want {
			t.Errorf("%q: warned is %v, want %v:\n%s", flags, got, want, out)
		}
	}

	lose("route.t.b")
	check(false, 0, "--keep-later", "--yes")

	deleteAndCompact("route.t.c")
	check(true, 0, "--dry-run")
	check(false, 0, "--overwrite", "--dry-run")
	check(true, 2, "--keep-later") // stops at the question
	check(true, 0, "--keep-later", "--yes")
	check(false, 0, "--keep-later", "--yes")

	// In another log, the marker's revision is below the backup's.
	w.replace(t)
	w.put(t, "c")
	deleteAndCompact("route.t.c")
	check(true, 0, "--keep-later", "--dry-run")
}

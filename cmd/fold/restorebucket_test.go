package main

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/fold/plan"
	"github.com/typedfold/fold/runtime/kv"
)

func TestRestoreBucket(t *testing.T) {
	t.Parallel()
	w := abc(t)
	path, export := w.fold(t, storePebble)
	w.replace(t)
	w.raw(t, "route.t.b", "theirs")
	w.put(t, "d")
	w.raw(t, "note", "of no table")
	before := w.state(t)
	holdsAll(t, w.expect(t, 1, "restore-bucket", export, "--dry-run"), "Would write 2 changes", "later: route.t.b, route.t.d", "--keep-later")
	holdsAll(t, w.expect(t, 2, "restore-bucket", export), "--yes")
	w.expect(t, 2, "restore-bucket", export, "-y", "--keep-later", "--overwrite")
	holdsAll(t, w.expect(t, 1, "restore-bucket", export, "route.t.d", "-y", "--overwrite"), "delete 1 of", "--force")
	if w.state(t) != before {
		t.Error("the bucket was changed")
	}

	var out bytes.Buffer
	p := &program{env: func(string) string { return "" }, Program: cli.Program{Stdout: &out, Stderr: &out}, progressAfter: time.Hour}
	p.keyboard = typist{func() { w.raw(t, "route.t.a", "meanwhile") }, "y"}
	code := p.run(bounded(t), []string{"restore-bucket", path, "--keep-later", "--server", w.srv.URL()})
	holdsAll(t, out.String(), "This writes 2", "Wrote 1 change to", "changed meanwhile: route.t.a")
	if got := string(w.entry(t, "route.t.a").Value); code != 1 || got != "meanwhile" {
		t.Errorf("code %d, value %q", code, got)
	}
	holdsAll(t, w.expect(t, 0, "restore-bucket", path, "--keep-later", "--json"), `"written": 0`, `"later"`)

	w.expect(t, 0, "fence", "test", "one")
	holdsAll(t, w.expect(t, 2, "restore-bucket", export, "-y", "--overwrite"), "--fencing-token")
	holdsAll(t, w.expect(t, 0, "restore-bucket", export, "-y", "--overwrite", "--fencing-token=one"), "Wrote 3 changes")
	holdsAll(t, w.expect(t, 0, "restore-bucket", export), "Wrote 0 changes", "3 need no write")
	if w.entry(t, "route.t.d").Op != kv.OpDelete || w.entry(t, "note").Op != kv.OpPut {
		t.Error("a route was kept, or a key of no table was deleted")
	}
}

func TestChunksHoldFewValuesAndOutlastAMarker(t *testing.T) {
	w, ctx := abc(t), bounded(t)
	w.remove(t, "route.t.a")
	marker := plan.Stored{Op: kv.OpDelete, Revision: w.last(t)}
	log, err := w.bucket.Info(ctx)
	must(t, err)
	stream, err := w.js.Stream(ctx, "KV_test")
	must(t, err)
	must(t, stream.Purge(ctx, jetstream.WithPurgeSubject("$KV.test.route.t.a")))

	const rows = 32
	c, err := (&pair{bucket: w.bucket, prog: &progress{}}).newChunks(ctx, log, "", rows+1)
	must(t, err)
	must(t, c.write(ctx, func(add func(plan.Change) error) error {
		value := make([]byte, chunkBytes/rows)
		for i := range rows {
			value[0] = byte(i)
			must(t, add(plan.Change{Kind: plan.Add, Key: fmt.Sprint("big.", i), New: plan.Value{Bytes: value}}))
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

func TestPutBackCountsOnlyItsOwnWrites(t *testing.T) {
	w := abc(t)
	_, export := w.fold(t, storePebble)
	w.replace(t)
	var out bytes.Buffer
	p := &program{env: func(string) string { return "" }, Program: cli.Program{Stdout: &out, Stderr: &out}, progressAfter: time.Hour}
	p.keyboard = typist{func() { w.expect(t, 0, "put-back", export, "route.t.a", "-y") }, "y"}
	if code := p.run(bounded(t), []string{"put-back", export, "--server", w.srv.URL()}); code != 0 {
		t.Errorf("code %d", code)
	}
	holdsAll(t, out.String(), "This writes 3", "Wrote 2 of")
}

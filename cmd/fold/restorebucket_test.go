package main

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/fold/plan"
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

package natskv_test

import (
	"errors"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// On a replicated bucket a batch is one step too, whichever server leads it, and has consecutive revisions.
func TestBatchOnAReplicatedBucket(t *testing.T) {
	t.Parallel()
	servers := natstest.NewCluster(t, 3).Servers
	nc, err := servers[0].Connect(nats.MaxReconnects(-1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	ctx := testkit.Within(t, 3*testkit.Patience) // for two waits and the writes
	cfg := natskv.BucketConfig{Replicas: 3, Storage: jetstream.MemoryStorage}
	var b *natskv.Bucket
	testkit.Retry(t, func() (err error) { // until the servers have found each other
		b, err = natskv.Open(ctx, js, "b", cfg)
		return err
	})
	batch := puts("a", "b", "c")
	v, err := b.WriteBatch(ctx, batch)
	stored(t, b, v, err, batch)
	batch.Ops[1] = kv.BatchOp{Kind: kv.BatchUpdate, Key: "b", Value: []byte("2"), At: kv.Revision(v.Seq())} // of c
	_, err = b.WriteBatch(ctx, batch)
	var of *kv.BatchError
	if !errors.As(err, &of) || of.Index != 1 || !errors.Is(err, kv.ErrConflict) || last(t, b) != v.Seq() {
		t.Fatalf("%v", err)
	}
	batch.Ops[1].At = kv.Revision(v.Seq() - 1)
	tail := v.Seq()
	batch.Match = &tail
	v, err = b.WriteBatch(ctx, batch)
	stored(t, b, v, err, batch)

	if err := nc.Publish("$JS.API.STREAM.LEADER.STEPDOWN.KV_b", nil); err != nil {
		t.Fatal(err)
	}
	next := puts("x", "y")
	testkit.Retry(t, func() error { // one that no leader takes is written by none
		before, errBefore := b.Info(ctx)
		v, err = b.WriteBatch(ctx, next)
		if err == nil || errors.Is(err, kv.ErrOutcomeUnknown) {
			return err
		}
		if after, errAfter := b.Info(ctx); errBefore == nil && errAfter == nil && after.Last != before.Last {
			t.Fatalf("revision %d after %v", after.Last, err)
		}
		return err
	})
	stored(t, b, v, nil, next)
}

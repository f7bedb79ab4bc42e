package natskv_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// On a replicated bucket a batch is one step too, whichever server leads it, and has consecutive revisions.
func TestBatchOnAReplicatedBucket(t *testing.T) {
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
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var b *natskv.Bucket
	if err := poll(ctx, func() (bool, error) { // until the servers have found each other
		b, err = natskv.Open(ctx, js, "b", natskv.BucketConfig{Replicas: 3, Storage: jetstream.MemoryStorage, Timeout: 2 * time.Second})
		return err == nil, nil
	}); err != nil {
		t.Fatal(err)
	}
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
	if err := poll(ctx, func() (bool, error) { // one that no leader takes is written by none
		var err error
		before, infoErr := b.Info(ctx)
		short, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		v, err = b.WriteBatch(short, next)
		if err != nil {
			t.Logf("without a leader: %v", err)
		}
		if errors.Is(err, kv.ErrOutcomeUnknown) || infoErr != nil && err == nil {
			return err == nil, nil
		}
		if after, infoErr := b.Info(ctx); err != nil && infoErr == nil && after.Last != before.Last {
			return false, fmt.Errorf("revision %d after %w", after.Last, err)
		}
		return err == nil, nil
	}); err != nil {
		t.Fatal(err)
	}
	stored(t, b, v, nil, next)
}

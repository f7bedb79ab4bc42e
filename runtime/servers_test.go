package fold_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// A fold is stopped while a row is deleted and the log loses the marker. It repairs itself on its next start.
func TestServersRepairAFold(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		for replicas, url := range map[int]string{1: natstest.NewProcess(t, v, "").URL(), 3: natstest.NewProcesses(t, v, 3, "").URL()} {
			t.Run(fmt.Sprint("R", replicas), func(t *testing.T) {
				l := &live{backend: backends[0], dir: t.TempDir(), js: connect(t, url, natskv.ConnectOptions{})}
				l.bucket = openBucket(t, l.js, natskv.BucketConfig{Replicas: replicas})
				l.put(t, "gone", "1")
				l.put(t, "kept", "1")
				l.visit(t, "node", startOptions{})
				l.del(t, "gone")
				if err := l.stream(t).Purge(testkit.Context(t), jetstream.WithPurgeSequence(l.put(t, "kept", "2"))); err != nil {
					t.Fatal(err)
				}
				r := newReports()
				tb := l.node(t, "node", startOptions{fold: fold.Options{Events: r.events()}})
				tb.hydrated(t)
				l.put(t, "new", "1")
				l.wantTruth(t, tb)
				wantRoute(t, tb, "t", "gone", "")
				wantRoute(t, tb, "t", "kept", "2")
				if len(r.started()) == 0 {
					t.Error("no repair ran")
				}
			})
		}
	})
}

// beforeTheFence is a bucket whose reads lack the fence record until its leader is confirmed.
type beforeTheFence struct {
	*natskv.Bucket
	stale bool
}

func (b *beforeTheFence) FenceRecord(ctx context.Context) (kv.FenceRecord, error) {
	if b.stale {
		return kv.FenceRecord{}, kv.ErrKeyNotFound
	}
	return b.Bucket.FenceRecord(ctx)
}

func (b *beforeTheFence) ConfirmLeader(context.Context) error {
	b.stale = false
	return nil
}

func TestMissingFenceRecordIsConfirmed(t *testing.T) {
	t.Parallel()
	b := &beforeTheFence{Bucket: newLive(t, backends[0], natskv.BucketConfig{}).bucket}
	anybody, owner := ft.NewRouteWriter(b), ft.NewRouteWriter(b, fold.WithFencingToken("owner"))
	for i, step := range []struct {
		token  string
		stale  bool
		writer ft.RouteWriter
		want   error
	}{{"", false, anybody, nil}, {"owner", true, owner, nil}, {"owner", true, anybody, fold.ErrFencedOut}} {
		if _, err := fold.Fence(testkit.Context(t), b.Bucket, step.token); err != nil {
			t.Fatal(err)
		}
		b.stale = step.stale
		if _, err := step.writer.Put(testkit.Context(t), route("t", "a", "1")); !errors.Is(err, step.want) {
			t.Errorf("step %d: %v, want %v", i, err, step.want)
		}
	}
}

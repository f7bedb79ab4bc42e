package natskv_test

import (
	"errors"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// wrongKeys is the release that checks every message of a batch against the key of the last.
const wrongKeys natstest.Version = "2.12.0"

// createAndPut is a batch that must fail if the key taken has a value.
func createAndPut() kv.Batch {
	return kv.Batch{Ops: []kv.BatchOp{{Kind: kv.BatchCreate, Key: "taken"}, {Kind: kv.BatchPut, Key: "other"}}}
}

func TestServersOf2120RefuseWhatTheyWouldGetWrong(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	b, ctx := rigOn(t, natskv.ConnectOptions{URL: natstest.NewProcess(t, wrongKeys, "").URL()}, natskv.BucketConfig{}).bucket, testkit.Context(t)
	taken, err := b.Put(ctx, "taken", nil, kv.PutOptions{})
	wantErr(t, err, nil)
	put := kv.BatchOp{Kind: kv.BatchPut, Key: "other"}
	for _, ops := range [][]kv.BatchOp{
		createAndPut().Ops,
		{put, {Kind: kv.BatchUpdate, Key: "taken", At: taken}},
		{{Kind: kv.BatchDelete, Key: "taken", At: taken}, put},
		{put, {Kind: kv.BatchDelete, Key: "taken", Purge: true}},
	} {
		_, err := b.WriteBatch(ctx, kv.Batch{Ops: ops})
		wantUnsupported(t, err, "ServerVersion")
	}
	_, err = b.ReplaceFence(ctx, "a", 0)
	wantUnsupported(t, err, "ServerVersion")
	if info, err := b.Info(ctx); err != nil || info.Last != taken.Seq() {
		t.Fatalf("after the refusals: %+v, %v", info, err)
	}

	// One server gets the rest right.
	_, err = b.WriteBatch(ctx, kv.Batch{Ops: createAndPut().Ops[:1]})
	wantErr(t, err, kv.ErrKeyExists)
	_, err = b.InstallFence(ctx, "a")
	wantErr(t, err, nil)
	record, err := b.FenceRecord(ctx)
	wantErr(t, err, nil)
	fenced := puts("x", "y")
	fenced.Fence = record.Revision
	_, err = b.WriteBatch(ctx, fenced)
	wantErr(t, err, nil)
	_, err = b.ReplaceFence(ctx, "b", record.Revision)
	wantErr(t, err, nil)
	_, err = b.WriteBatch(ctx, fenced)
	wantErr(t, err, kv.ErrFenceMoved)
}

// The bucket's leader decides, whichever server the client is connected to.
func TestServersOf2120InAMixedCluster(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	c := natstest.NewProcesses(t, wrongKeys, 3, "")
	newer := c[0]
	newer.Stop()
	wantErr(t, newer.Restart(natstest.V212), nil)
	wantErr(t, c.Wait(), nil)
	viaNewer := rigOn(t, natskv.ConnectOptions{URL: newer.URL()}, natskv.BucketConfig{Replicas: 3})
	viaOlder := rigOn(t, natskv.ConnectOptions{URL: c[1].URL()}, natskv.BucketConfig{Replicas: 3})
	ctx := testkit.Context(t)
	_, err := viaNewer.bucket.Put(ctx, "taken", nil, kv.PutOptions{})
	wantErr(t, err, nil)
	lead := func(p *natstest.Process) {
		testkit.Eventually(t, p.Name+" leads the bucket", func() bool {
			leader, err := c.Leader("KV_b")
			wantErr(t, err, nil)
			if leader != p {
				preferred := []byte(`{"placement":{"preferred":"` + p.Name + `"}}`)
				wantErr(t, viaNewer.nc.PublishRequest("$JS.API.STREAM.LEADER.STEPDOWN.KV_b", viaNewer.nc.NewInbox(), preferred), nil)
			}
			return leader == p
		})
	}

	lead(c[1])
	_, err = viaNewer.bucket.WriteBatch(ctx, createAndPut())
	wantUnsupported(t, err, "ServerVersion")
	_, err = viaNewer.bucket.InstallFence(ctx, "a")
	wantUnsupported(t, err, "ServerVersion")
	_, err = viaNewer.bucket.WriteBatch(ctx, puts("x", "y"))
	wantErr(t, err, nil)

	lead(newer)
	// A client that still takes the leader for 2.12.0 sends no ID, so it can't check a refusal just after an election.
	testkit.Eventually(t, "the batch has a known outcome", func() bool {
		_, err = viaOlder.bucket.WriteBatch(ctx, createAndPut())
		return !errors.Is(err, kv.ErrOutcomeUnknown)
	})
	wantErr(t, err, kv.ErrKeyExists)
	_, err = viaOlder.bucket.Entry(ctx, "other")
	wantErr(t, err, kv.ErrKeyNotFound)
	_, err = viaOlder.bucket.InstallFence(ctx, "a")
	wantErr(t, err, nil)
}

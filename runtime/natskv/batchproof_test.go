package natskv_test

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// accountOf1MB is the configuration of a server whose clients share an account with 1 MB of storage.
const accountOf1MB = "accounts { A { jetstream { max_file: 1MB }, users: [{user: a, password: a}] } }\nno_auth_user: a"

// sized returns a batch of puts with values of these sizes, in kilobytes.
func sized(kilobytes ...int) kv.Batch {
	var b kv.Batch
	for i, n := range kilobytes {
		b.Ops = append(b.Ops, kv.BatchOp{Kind: kv.BatchPut, Key: "k" + strconv.Itoa(i), Value: make([]byte, n*1000)})
	}
	return b
}

// Before 2.15, a server skips the messages that the account has no room for, and acknowledges the batch if the last one fits.
func TestServersThatSkipMessagesOfABatch(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		switch {
		case v == natstest.V211: // it has no batches, and 2.12 is not among the default versions
			v = natstest.V212
		case !v.AtLeast(12):
			return
		}
		nc := testkit.Value(natstest.NewProcess(t, v, accountOf1MB).Connect())
		t.Cleanup(nc.Close)
		js := testkit.Value(jetstream.New(nc))
		write := func(cfg natskv.BucketConfig, batch kv.Batch) (found int, _ error) {
			b := testkit.Value(natskv.Open(testkit.Context(t), js, "b", cfg))
			defer func() { testkit.Must(t, js.DeleteStream(testkit.Context(t), "KV_b")) }()
			_, err := b.WriteBatch(testkit.Context(t), batch)
			for _, err := range b.Keys(testkit.Context(t), kv.Scope{}) {
				testkit.Must(t, err)
				found++
			}
			return found, err
		}
		if found, err := write(natskv.BucketConfig{}, sized(300, 300, 1)); found != 3 || err != nil {
			t.Errorf("a batch that fits has %d of 3 keys stored: %v", found, err)
		}
		tooLarge := []kv.Batch{sized(400, 400, 400)}
		if !v.AtLeast(15) || v == natstest.V215 { // the releases between send no reply
			tooLarge = append(tooLarge, sized(400, 400, 400, 1))
		}
		for _, batch := range tooLarge {
			found, err := write(natskv.BucketConfig{}, batch)
			unknown, _ := errors.AsType[*natskv.OutcomeUnknownError](err)
			right := err != nil && (found == 0 || unknown != nil && strings.Contains(unknown.Hint(), "storage"))
			if v == natstest.V215 {
				right = right && found == 0 && unknown == nil
			}
			if !right {
				t.Errorf("%d of %d keys are stored: %v", found, len(batch.Ops), err)
			}
		}
		found, err := write(natskv.BucketConfig{MaxBytes: 1_000_000}, sized(400, 400, 400, 1))
		if found > 0 || err == nil || errors.Is(err, kv.ErrOutcomeUnknown) {
			t.Errorf("a bucket with a limit of its own has %d keys of a batch that is too large: %v", found, err)
		}
	})
}

// A bucket that was opened on 2.15.4 must not rely on that version after a downgrade. The client is connected to a
// server that stays on 2.15.4.
func TestServersThatSplitABatchAfterADowngrade(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		if v != natstest.V215 {
			return
		}
		ctx, servers := testkit.Context(t), natstest.NewProcesses(t, v, 3, accountOf1MB)
		open := func(p *natstest.Process) *natskv.Bucket {
			nc := testkit.Value(p.Connect())
			t.Cleanup(nc.Close)
			js := testkit.Value(jetstream.New(nc))
			return testkit.Value(natskv.Open(ctx, js, "b", natskv.BucketConfig{Replicas: 1}))
		}
		open(servers[0])
		leader := testkit.Value(servers.Leader("KV_b"))
		b := open(servers[(slices.Index(servers, leader)+1)%len(servers)])
		if _, err := b.WriteBatch(ctx, sized(400, 400, 400)); err == nil || errors.Is(err, kv.ErrOutcomeUnknown) {
			t.Fatalf("before the downgrade: %v", err)
		}
		testkit.Must(t, leader.Restart(natstest.V2153))
		testkit.Must(t, servers.Wait())
		testkit.Value(servers.Leader("KV_b"))
		ctx = testkit.Context(t) // the restart may have had to compile the server
		if _, err := b.WriteBatch(ctx, sized(400, 400, 400)); !errors.Is(err, kv.ErrOutcomeUnknown) {
			t.Fatalf("after the downgrade: %v", err)
		}
	})
}

// Every version checks its own limit for each message of a batch.
func TestServersThatReachTheirOwnLimitInABatch(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		if !v.AtLeast(12) {
			return
		}
		ctx, nc := testkit.Context(t), testkit.Value(natstest.NewProcess(t, v, "jetstream { max_file: 1MB }").Connect())
		t.Cleanup(nc.Close)
		b := testkit.Value(natskv.Open(ctx, testkit.Value(jetstream.New(nc)), "b", natskv.BucketConfig{}))
		_, err := b.WriteBatch(ctx, sized(600, 600, 1))
		if stored := testkit.Value(b.Info(ctx)).Last; stored != 2 || !errors.Is(err, kv.ErrOutcomeUnknown) {
			t.Errorf("%d of 3 keys are stored: %v", stored, err)
		}
	})
}

// A conditional write under a fence is a batch that begins with the check of the fence. If the account has room for
// only one of the two messages, the server may store the check, and the write after its next restart.
func TestServersThatStoreOnlyTheCheckOfAFence(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		if !v.AtLeast(12) {
			return
		}
		ctx, nc := testkit.Context(t), testkit.Value(natstest.NewProcess(t, v, accountOf1MB).Connect())
		t.Cleanup(nc.Close)
		js := testkit.Value(jetstream.New(nc))
		b := testkit.Value(natskv.Open(ctx, js, "b", natskv.BucketConfig{}))
		testkit.Value(b.WriteBatch(ctx, sized(500, 500)))
		testkit.Value(b.InstallFence(ctx, "a"))
		fence := testkit.Value(b.FenceRecord(ctx)).Revision
		before, account := testkit.Value(b.Info(ctx)).Last, testkit.Value(js.AccountInfo(ctx))
		for size := account.Limits.MaxStore - int64(account.Store); size > 0; size -= 50 {
			create := kv.BatchOp{Kind: kv.BatchCreate, Key: "new", Value: make([]byte, size)}
			_, err := b.WriteBatch(ctx, kv.Batch{Ops: []kv.BatchOp{create}, Fence: fence})
			stored := testkit.Value(b.Info(ctx)).Last - before
			if errors.Is(err, kv.ErrOutcomeUnknown) != (stored == 1) {
				t.Fatalf("%d of 2 messages are stored: %v", stored, err)
			}
			if stored > 0 {
				return
			}
		}
		t.Fatal("no write was stored")
	})
}

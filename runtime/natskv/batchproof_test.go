package natskv_test

import (
	"errors"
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
		if !v.AtLeast(15) { // that release sends no reply
			tooLarge = append(tooLarge, sized(400, 400, 400, 1))
		}
		for _, batch := range tooLarge {
			found, err := write(natskv.BucketConfig{}, batch)
			unknown, _ := errors.AsType[*natskv.OutcomeUnknownError](err)
			if err == nil || found > 0 && (unknown == nil || !strings.Contains(unknown.Hint(), "storage")) {
				t.Errorf("%d of %d keys are stored: %v", found, len(batch.Ops), err)
			}
		}
		found, err := write(natskv.BucketConfig{MaxBytes: 1_000_000}, sized(400, 400, 400, 1))
		if found > 0 || err == nil || errors.Is(err, kv.ErrOutcomeUnknown) {
			t.Errorf("a bucket with a limit of its own has %d keys of a batch that is too large: %v", found, err)
		}
	})
}

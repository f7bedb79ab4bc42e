package natskv_test

import (
	"context"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

func TestABatchBeginsAgainIfTheLeaderChanges(t *testing.T) {
	inSplit(t, "while it looks for a fence before its commit", bothFollow, "", func(t *testing.T, s *split) {
		changeLeader := func() { s.proxy.remote.Store(true) }
		s.proxy.delay("$KV.b.j", func() {
			time.Sleep(bucket.SendWithin + time.Millisecond)
			s.proxy.then(answer{subject: "STREAM.MSG.GET", before: changeLeader})
		})
		write := func(ctx context.Context, fence uint64) error {
			_, err := s.writer.WriteBatch(ctx, kv.Batch{Fence: fence, Ops: []kv.BatchOp{
				{Kind: kv.BatchCreate, Key: "j", Value: []byte("new")},
				{Kind: kv.BatchCreate, Key: "k", Value: []byte("new")},
			}})
			return err
		}
		wantErr(t, new(bucket.FencedWriter).Write(testkit.Context(t), s.writer, write), nil)
		s.wantHistory(t, "j", "new")
		s.wantHistory(t, "k", "new")
	})
}

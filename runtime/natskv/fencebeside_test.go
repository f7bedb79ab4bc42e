package natskv_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
)

// putEvery has the other client put a key at an interval, until stop is called.
func (s *busyService) putEvery(interval time.Duration) (stop func()) {
	var writer sync.WaitGroup
	done := make(chan struct{})
	writer.Go(func() {
		for tick := time.Tick(interval); ; {
			select {
			case <-done:
				return
			case <-tick:
			}

			if _, err := s.near.bucket.Put(s.t.Context(), "theirs", nil, kv.PutOptions{}); err != nil {
				s.t.Errorf("the other client's put: got %v, want nil", err)
			}
		}
	})

	return func() {
		close(done)
		writer.Wait()
	}
}

func TestFewFencedWritesBecomeBatchesBesideAnotherWriter(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		const creates = 1500
		s := newBusyService(t, jetstream.MemoryStorage)
		install(t, s.near.bucket, "leader")
		fence := testkit.Value(s.FenceRecord(t.Context())).Revision
		s.delay.Store(int64(100 * time.Millisecond))
		defer s.putEvery(21 * time.Millisecond)()

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		var all sync.WaitGroup
		for i := range creates {
			all.Go(func() {
				if _, err := s.Create(ctx, fmt.Sprint("k.", i), nil, kv.PutOptions{Fence: fence}); err != nil {
					t.Errorf("create %d: got %v, want nil", i, err)
				}
			})
		}
		all.Wait()

		t.Logf("%d of %d creates became batches", s.batches.Load(), creates)
		if got, want := s.batches.Load(), int64(creates/40); got > want {
			t.Errorf("got %d batches, want at most %d", got, want)
		}
	})
}

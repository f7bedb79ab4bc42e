package writes

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	looked "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1/lookedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

// The oldest server with claims must treat a probe as the newest does: it neither stores it nor remembers its ID.
func TestRacesOnThreeReplicas(t *testing.T) {
	testkit.Long(t)
	for _, version := range []natstest.Version{"2.12.1", natstest.Newest} {
		t.Run(string(version), func(t *testing.T) {
			t.Parallel()
			ctx := testkit.Context(t)
			var writers []looked.ServiceWriter
			for _, server := range natstest.NewProcesses(t, version, 3, "") {
				nc := testkit.Value(server.Connect())
				t.Cleanup(nc.Close)
				b, err := natskv.Open(ctx, testkit.Value(jetstream.New(nc)), "test", natskv.BucketConfig{Replicas: 3})
				testkit.Must(t, err)
				writers = append(writers, looked.NewServiceWriter(b))
			}

			// Each round frees the values again, so the next one has to follow their chains.
			for round := range 10 {
				var all sync.WaitGroup
				errs := make([]error, len(writers))
				for i, writer := range writers {
					r := row(fmt.Sprint("t", round, "x", i), []string{"a", "b"}[:1+round%2]...)
					all.Go(func() { errs[i] = errOf(writer.Create(ctx, r)) })
				}
				all.Wait()

				winners := 0
				for i, err := range errs {
					if err == nil {
						winners++
						testkit.Must(t, writers[i].Delete(ctx, key(fmt.Sprint("t", round, "x", i))))
					} else if !errors.Is(err, fold.ErrDuplicate) {
						t.Fatalf("round %d: got %v, want nil or ErrDuplicate", round, err)
					}
				}
				if winners != 1 {
					t.Fatalf("round %d has %d winners, want 1", round, winners)
				}
			}
		})
	}
}

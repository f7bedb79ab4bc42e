package kvwatch

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
)

// openUnreachable opens a watch of a new bucket on virtual time. Its requests find no responders for a while.
func openUnreachable(t *testing.T, history uint8, rows int, while time.Duration) *watch {
	ctx := testkit.Context(t)
	srv := natstest.New(t)

	var reachableAt time.Time
	tap := srv.Tap(func(c net.Conn, p []byte) (int, error) {
		if bytes.Contains(p, []byte("CONSUMER.CREATE.")) {
			reachableAt = time.Now().Add(while)
		}
		if time.Now().Before(reachableAt) {
			p = bytes.ReplaceAll(p, []byte("NEXT.KV_b.fold-"), []byte("NEXT.KV_b.gone-"))
		}
		return c.Write(p)
	}, nil)
	nc := testkit.Value(nats.Connect(srv.URL(), tap))
	t.Cleanup(nc.Close)

	js := testkit.Value(jetstream.New(nc))
	b := testkit.Value(js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "b", History: history}))
	for i := range rows {
		testkit.Value(b.PutString(ctx, fmt.Sprint("k", i), "v"))
	}

	w := testkit.Value(sourceOn(js).open(ctx, kv.OpenRequest{Scope: kv.AllKeys()}, "", openWatch))
	t.Cleanup(func() { w.abandon(ctx) })
	return w
}

func TestAWatchWaitsForTheSubscriptionOfItsNewConsumer(t *testing.T) {
	const rows = 10

	for _, history := range []uint8{1, 5} {
		natstest.Virtual(t, func(t *testing.T) {
			w := openUnreachable(t, history, rows, 150*time.Millisecond)

			for got := 0; got < rows; {
				d, err := next(t, w)
				if err != nil {
					t.Fatalf("history %d: got error %v after %d rows, want %d rows", history, err, got, rows)
				}
				got += len(d.Updates)
			}
		})
	}
}

func TestAConsumerThatIsNeverReachedEndsTheWatch(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := openUnreachable(t, 1, 1, time.Second)

		_, err := next(t, w)
		for err == nil && w.out.returned.rev == 0 {
			_, err = next(t, w)
		}
		if !errors.Is(err, kv.ErrWatchLost) || !errors.Is(err, nats.ErrNoResponders) {
			t.Errorf("got error %v, want a watch that is lost for lack of responders", err)
		}
	})
}

package natstest

import (
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
)

func TestVirtualServerIsReachedAgainAfterARestart(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := New(t)
		nc := testkit.Value(s.Connect(nats.MaxReconnects(-1)))
		defer nc.Close()
		silent := testkit.Value(nc.SubscribeSync("silent"))
		if _, err := silent.NextMsg(time.Hour); !errors.Is(err, nats.ErrTimeout) {
			t.Fatalf("after an hour of silence: %v", err)
		}
		testkit.Must(t, s.Restart())
		testkit.Eventually(t, "the client is back", func() bool { return nc.Stats().Reconnects == 1 && nc.IsConnected() })
		testkit.Value(nc.Request("$JS.API.INFO", nil, time.Millisecond))
	})
}

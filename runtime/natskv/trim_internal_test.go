package natskv

import (
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestNoPurgeWaitsForAReconnect(t *testing.T) {
	t.Parallel()
	ctx := testkit.Context(t)
	s := natstest.New(t)
	nc, err := s.Connect(nats.MaxReconnects(-1), nats.ReconnectWait(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	b, err := Open(ctx, js, "test", BucketConfig{})
	if err != nil {
		t.Fatal(err)
	}
	if err := b.stream.PurgeKey(ctx, "k", 2, 1); !errors.Is(err, nats.ErrDisconnected) {
		t.Errorf("after a read on another connection: %v", err)
	}
	lost := nc.StatusChanged(nats.RECONNECTING)
	s.Stop()
	select {
	case <-lost:
	case <-ctx.Done():
		t.Fatal("the connection has stayed up")
	}
	if err := b.stream.PurgeKey(ctx, "k", 2, 0); !errors.Is(err, nats.ErrDisconnected) {
		t.Errorf("during an outage: %v", err)
	}
}

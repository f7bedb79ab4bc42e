package outage_test

import (
	"context"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/sys/outage"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestExplains(t *testing.T) {
	for want, errs := range map[bool][]error{
		true: {
			context.DeadlineExceeded, nats.ErrTimeout, nats.ErrDisconnected, nats.ErrConnectionReconnecting, nats.ErrReconnectBufExceeded,
			nats.ErrNoResponders, jetstream.ErrNoStreamResponse, natskv.ErrNotConnected, kv.ErrWatchLost,
		},
		false: {nil, nats.ErrPermissionViolation, nats.ErrConnectionClosed, kv.ErrBucketNotFound},
	} {
		for _, err := range errs {
			if outage.Explains(err) != want {
				t.Errorf("Explains(%v) is not %v", err, want)
			}
		}
	}
}

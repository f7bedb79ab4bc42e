//go:build unix

package natskv_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestHungLeader(t *testing.T) {
	t.Parallel()
	leader, followers := replicatedOn(t, natstest.Newest)
	cfg := natskv.BucketConfig{Timeout: 2 * time.Minute}
	hungFirst := natskv.ConnectOptions{URL: leader.URL() + "," + followers.URL(), Extra: []nats.Option{nats.DontRandomize()}}
	on, beside := rigOn(t, hungFirst, cfg), rigOn(t, natskv.ConnectOptions{URL: followers[0].URL()}, cfg)
	wantErr(t, leader.Pause(), nil)

	// The write ends with the election, not with its deadline.
	_, err := beside.bucket.Put(t.Context(), "lost", nil, kv.PutOptions{})
	if !errors.Is(err, kv.ErrOutcomeUnknown) || errors.Is(err, context.DeadlineExceeded) {
		t.Fatal(err)
	}
	for _, nc := range []*nats.Conn{on.nc, jetStreamOf(t, hungFirst).Conn()} {
		testkit.Eventually(t, "the connection leaves the hung server", func() bool {
			name := nc.ConnectedServerName()
			return name != "" && name != leader.Name
		})
	}
	wantErr(t, on.bucket.ConfirmLeader(t.Context()), nil)
}

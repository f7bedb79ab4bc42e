package kvwatch

import (
	"context"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsclient"
)

// After a partition, a follower can fail to catch up for half a minute or more, and the cluster still places consumers
// on it. A watch waits twice as long for each consumer that stalls, so it should not draw that follower again.

// stalledTries is how many consumers in a row must be placed on the stalled follower for a watch to accept it.
const stalledTries = 5

// createAvoidingStalled is createConsumer, but passes over the follower on which the last consumer stalled.
func (src *Source) createAvoidingStalled(
	ctx context.Context, info *jetstream.StreamInfo, config jsclient.ConsumerConfig, p *placement,
) (jsclient.ConsumerState, error) {
	stalled := src.stalledOn.Load()

	for try := 1; ; try++ {
		state, err := src.createConsumer(ctx, info, config, p)
		if err != nil {
			return state, err
		}

		isOnStalled := stalled != nil && state.Cluster.Leader == *stalled && !state.IsOnLeader(info)
		if !isOnStalled || try == stalledTries {
			src.stalledOn.CompareAndSwap(stalled, nil)
			return state, nil
		}
		src.deleteConsumer(ctx, state.Name)
	}
}

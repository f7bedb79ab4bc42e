package node

import (
	"context"
	"fmt"
	"time"
)

// drainTime is how long the work of the election by name goes on after its context has ended.
const drainTime = 300 * time.Millisecond

// keepElecting is a candidate of an election by name, in the bucket that the sessions write.
func (n *node) keepElecting(ctx context.Context) {
	for ctx.Err() == nil {
		err := n.electUntilPanic(ctx)
		n.log.Info("life: Elect has ended", "err", err)
		pause(ctx, time.Second)
	}
}

// electUntilPanic ends each long term with a panic, until the node is quiet.
func (n *node) electUntilPanic(ctx context.Context) (err error) {
	const planned = "the term is over"
	defer func() {
		switch reason := recover(); reason {
		case nil:
		case planned:
			err = fmt.Errorf("panic: %v", reason)
		default:
			panic(reason)
		}
	}()
	return n.tunnels.Elect(ctx, "controller", leaderTTL, func(ctx context.Context) error {
		n.elected.Store(true)
		defer n.elected.Store(false)
		for pause(ctx, termLength) {
			if !n.quiet.Load() {
				panic(planned)
			}
		}
		pause(context.WithoutCancel(ctx), drainTime)
		return nil
	})
}

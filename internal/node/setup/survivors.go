package setup

import (
	"context"
	"errors"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/node/peers"
)

// survivorFindings reports a bucket that has lost rows and has not been recovered, as far as a running node says so.
func (b *Bucket) survivorFindings(ctx context.Context, info *jetstream.StreamInfo, level Level) []Finding {
	domains := peers.Domains{Named: b.domain(), OfServer: b.js.Conn().ConnectedDomain()}
	err := peers.CheckNoSurvivor(ctx, b.js, b.name, domains, info.Created.UnixNano())
	held, isHeld := errors.AsType[*peers.HeldError](err)
	if !isHeld {
		return nil
	}
	return []Finding{b.finding(level, "holders", held.Hint(), "%s, so new nodes wait", held.Predicate())}
}

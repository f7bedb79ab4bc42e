package setup

import (
	"context"
	"errors"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/node/heal"
)

// survivorFindings reports a bucket that was re-created and has not been recovered, as far as a running node says so.
func (b *Bucket) survivorFindings(ctx context.Context, info *jetstream.StreamInfo, level Level) []Finding {
	domains := heal.Domains{Named: b.domain(), OfServer: b.js.Conn().ConnectedDomain()}
	err := heal.CheckNoSurvivor(ctx, b.js, b.name, domains, info.Created.UnixNano())
	held, isHeld := errors.AsType[*heal.HeldError](err)
	if !isHeld {
		return nil
	}
	const text = "was re-created, and a running node holds the rows of the earlier one, so new nodes wait"
	return []Finding{b.finding(level, "holders", held.Hint(), text)}
}

package kvwatch

import (
	"context"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// explainMove returns changed, in a *settle.MovedError if the reader may have moved between a mirror and its origin.
func (src *Source) explainMove(
	ctx context.Context, changed *kv.LogChangedError, seen protocol.LogSeen, samples []kv.Sample,
	info *jetstream.StreamInfo,
) error {
	isMirror := info.Config.Mirror != nil
	if !settle.MayHaveMoved(seen, isMirror) {
		return changed
	}

	_ = src.lookUp(ctx, &seen, samples, info.State, false) // without the samples, the cause is only less certain
	move := settle.LikelyMove(seen, isMirror)
	if move == settle.NoMove {
		return changed
	}
	return &settle.MovedError{LogChangedError: changed, Move: move, Flags: jsapi.Flags(src.stream.API.Prefix)}
}

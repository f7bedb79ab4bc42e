package natskv

import (
	"context"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/kvstream"
)

// Since nats-server 2.12, a mirror can be promoted to an ordinary stream. A Bucket that was opened before would go on
// writing to the former origin, which its readers no longer follow. It learns of the promotion from the stream info
// that is read anyway, as by a fold's polls, so a write through a mirror costs no further request.

// checkNotPromoted returns an error if b's writes go to the former origin of a mirror, or to its heartbeat bucket.
func (b *Bucket) checkNotPromoted(ctx context.Context) error {
	for ; b != nil; b = b.via {
		if b.isPromoted(ctx) {
			return b.stream.Unsupported("write", "Mirror",
				"is no longer a mirror, but this client would still write to its former origin, stream "+b.mirrored,
				"restart the node, so that it writes to the bucket that it reads")
		}
	}
	return nil
}

// isPromoted reports whether b was opened as a mirror, and is now an ordinary stream that its writes don't reach.
func (b *Bucket) isPromoted(ctx context.Context) bool {
	if b.mirrored == "" {
		return false
	}
	now := b.api.Reach.LastInfo()
	if now == nil || now.Config.Mirror != nil {
		return false
	}

	if hasTakenOverSubjects := kvstream.ListensTo(&now.Config, b.putPrefix+">"); hasTakenOverSubjects {
		return false
	}

	// A promotion keeps the creation time. Another stream has either replaced the mirror, or is the one at the hub, to
	// which the client has reconnected.
	return now.Created.Equal(b.created) || b.writesPast(ctx, now)
}

// writesPast reports whether b's writes are known to end in another stream than the one that info describes.
func (b *Bucket) writesPast(ctx context.Context, info *jetstream.StreamInfo) bool {
	origin := b.origin.Load()
	if origin == nil || origin.probe(ctx) != nil || origin.ready(ctx) != nil {
		return false
	}
	if origin.mirrored != "" || origin.stream.Settings.Load().Created.Equal(info.Created) {
		return false
	}

	now, err := origin.stream.ReadSettings(ctx) // the origin may have been re-created
	return err == nil && !now.Created.Equal(info.Created)
}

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

	hasTakenOverSubjects := kvstream.ListensTo(&now.Config, b.putPrefix+">")
	return !hasTakenOverSubjects && !b.isOrigin(ctx, now)
}

// isOrigin reports whether info describes b's origin, as it does once a client has reconnected from a site to its hub.
func (b *Bucket) isOrigin(ctx context.Context, info *jetstream.StreamInfo) bool {
	origin := b.origin.Load()
	if origin == nil || info.Config.Name != b.mirrored {
		return false
	}
	if origin.probe(ctx) != nil || origin.ready(ctx) != nil {
		return false
	}
	return origin.stream.Settings.Load().Created.Equal(info.Created)
}

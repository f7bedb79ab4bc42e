package natskv

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
)

// This file finds the bucket on which a write decides. For a mirror that is the origin: the mirror lags and may be
// filtered, so it can't decide a conflict or show the fence record.
//
// Where the origin's API is denied or not exported, the mirror is all that can be read. But a request gets the same "no
// responders" while the site's link is down. A writer that then trusted the mirror would miss a new fence, and its
// write would be stored once the link is back. So a mirror stands in for its origin only while it hears from it.

// writeTarget opens the bucket and returns the one that stores its writes, or the mirror that stands in for it.
// A promoted mirror is returned too, so that reads use it. It refuses writes.
func (b *Bucket) writeTarget(ctx context.Context) (*Bucket, error) {
	if err := b.ready(ctx); err != nil {
		return nil, err
	}
	config := &b.stream.Settings.Load().Config
	if config.Mirror == nil || b.stream.CheckKeyStored(config, "") != nil || b.isPromoted(ctx) {
		return b, nil
	}
	for origin := b.origin.Load(); origin != nil; origin = b.origin.Load() {
		asked := time.Now()
		switch err := origin.probe(ctx); {
		case errors.Is(err, nats.ErrPermissionViolation):
			b.origin.Store(nil)
		case !errors.Is(err, nats.ErrNoResponders):
			return origin.writeTarget(ctx)
		case b.unexported.Load():
			return b, b.stream.AwaitOrigin(ctx, time.Now().Add(-kvstream.OriginContact))
		default:
			if err := b.stream.AwaitOrigin(ctx, asked); err != nil {
				return nil, err
			}
			b.unexported.Store(true) // unless the link has just come back, which the next probe shows
		}
	}
	return b, b.stream.AwaitOrigin(ctx, time.Now().Add(-kvstream.OriginContact))
}

// hasFilteredOrigin reports whether b copies a filtered mirror, directly or through other mirrors. It knows only the
// origins that were opened, as they are for a write.
func (b *Bucket) hasFilteredOrigin() bool {
	for origin := b.origin.Load(); origin != nil; origin = origin.origin.Load() {
		if origin.stream.Filtered.Load() {
			return true
		}
	}
	return false
}

// probe sends one request to a bucket that is not open yet.
func (b *Bucket) probe(ctx context.Context) error {
	if b.opened.Load() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, jsclient.ResendEvery)
	defer cancel()
	_, err := b.api.Exchange(ctx, &nats.Msg{Subject: b.api.Prefix + "STREAM.INFO." + b.stream.Name})
	return err
}

package natskv

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/bucket"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/sys/backoff"
)

// This file finds the bucket on which a write decides. For a mirror that is the origin: the mirror lags and may be
// filtered, so it can't decide a conflict or show the fence record.
//
// Where the origin's API is denied or not exported, the mirror is all that can be read. But a request gets the same "no
// responders" while the site's link is down. A writer that then trusted the mirror would miss a new fence, and its
// write would be stored once the link is back. So a mirror stands in for its origin only while it hears from it.

const (
	// originContact is how old a mirror's last contact may be, if it stands in for its origin. That sends a heartbeat
	// every second. Together with bucket.SendWithin, it is less than bucket.FenceSettles.
	originContact = 2500 * time.Millisecond
	// originSettles is the time for the first messages after a cut to arrive.
	originSettles = 500 * time.Millisecond
	// originPoll is the pause between two looks at that contact.
	originPoll = 100 * time.Millisecond
)

// writeTarget opens the bucket and returns the one that stores its writes, or the mirror that stands in for it.
func (b *Bucket) writeTarget(ctx context.Context) (*Bucket, error) {
	if err := b.ready(ctx); err != nil {
		return nil, err
	}
	config := &b.settings.Load().Config
	if config.Mirror == nil || b.checkKeyStored(config, "") != nil {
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
			return b, b.awaitOrigin(ctx, time.Now().Add(-originContact))
		default:
			if err := b.awaitOrigin(ctx, asked); err != nil {
				return nil, err
			}
			b.unexported.Store(true) // unless the link has just come back, which the next probe shows
		}
	}
	return b, b.awaitOrigin(ctx, time.Now().Add(-originContact))
}

// probe sends one request to a bucket that is not open yet.
func (b *Bucket) probe(ctx context.Context) error {
	if b.opened.Load() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, jsclient.ResendEvery)
	defer cancel()
	_, err := b.api.Exchange(ctx, &nats.Msg{Subject: b.api.Prefix + "STREAM.INFO." + b.stream})
	return err
}

// awaitOrigin waits until a mirror has copied all that its origin had at a time. It fails if the origin is silent.
func (b *Bucket) awaitOrigin(ctx context.Context, since time.Time) error {
	if s := b.settings.Load(); !b.cutOff.Load() && hasCaughtUp(s.Mirror, s.read, since) {
		return nil
	}
	ctx, cancel := b.deadline(ctx)
	defer cancel()
	// When its link is back, a mirror reports its old lag until the first message arrives. So the first contact after a
	// cut does not count.
	for mayBeFirst := b.cutOff.Load(); ; {
		asked := time.Now()
		info, err := b.readSettings(ctx)
		switch {
		case err != nil || info.Mirror == nil:
			return err
		case info.Mirror.Active < 0 || info.Mirror.Active > originContact:
			b.cutOff.Store(true)
			return &cutOffError{bucket: b.name}
		case mayBeFirst:
			mayBeFirst, since = false, time.Now().Add(originSettles)
		case hasCaughtUp(info.Mirror, asked, since):
			b.cutOff.Store(false)
			return nil
		}
		if err := backoff.Sleep(ctx, originPoll); err != nil {
			return fmt.Errorf("bucket %q: wait for the mirror to catch up with its origin: %w", b.name, err)
		}
	}
}

// lacksOwnWrite reports whether a mirror may not have copied the last write that was sent through it.
func (b *Bucket) lacksOwnWrite(ctx context.Context) bool {
	written := b.api.Reach.Acked.Load()
	if b.settings.Load().State.LastSeq >= written {
		return false
	}
	info, err := b.readSettings(ctx)
	return err != nil || info.State.LastSeq < written
}

// hasCaughtUp reports whether a mirror, as it was at one time, had heard since another that it lacks nothing.
func hasCaughtUp(m *jetstream.StreamSourceInfo, at, since time.Time) bool {
	return m != nil && m.Active >= 0 && m.Lag == 0 && !at.Add(-m.Active).Before(since)
}

// cutOffError means that a mirror can't reach its origin. It matches nats.ErrNoResponders and kv.ErrNotWritten.
type cutOffError struct{ bucket string }

func (e *cutOffError) Error() string {
	return fmt.Sprintf("bucket %q is a mirror that is cut off from its origin: %v", e.bucket, nats.ErrNoResponders)
}

func (e *cutOffError) Unwrap() error { return bucket.NotWritten(nats.ErrNoResponders) }

// Hint returns advice for the operator.
func (e *cutOffError) Hint() string {
	return "writes need the origin; check that its servers are up, and that this site's leaf node is connected"
}

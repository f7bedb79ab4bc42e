package kvstream

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/sys/backoff"
)

const (
	// OriginContact is how old a mirror's last contact may be, if it stands in for its origin. That sends a heartbeat
	// every second. Together with bucket.SendWithin, it is less than bucket.FenceSettles.
	OriginContact = 2500 * time.Millisecond
	// originSettles is the time for the first messages after a cut to arrive.
	originSettles = 500 * time.Millisecond
	// originPoll is the pause between two looks at that contact.
	originPoll = 100 * time.Millisecond
)

// AwaitOrigin waits until a mirror has copied all that its origin had at a time. It fails if the origin is silent.
func (st *Stream) AwaitOrigin(ctx context.Context, since time.Time) error {
	if s := st.Settings.Load(); !st.cutOff.Load() && hasCaughtUp(s.Mirror, s.readAt, since) {
		return nil
	}
	ctx, cancel := st.Deadline(ctx)
	defer cancel()
	// When its link is back, a mirror reports its old lag until the first message arrives. So the first contact after a
	// cut does not count.
	for mayBeFirst := st.cutOff.Load(); ; {
		asked := time.Now()
		info, err := st.ReadSettings(ctx)
		switch {
		case err != nil || info.Mirror == nil:
			return err
		case info.Mirror.Active < 0 || info.Mirror.Active > OriginContact:
			st.cutOff.Store(true)
			return &cutOffError{bucket: st.Bucket}
		case mayBeFirst:
			mayBeFirst, since = false, time.Now().Add(originSettles)
		case hasCaughtUp(info.Mirror, asked, since):
			st.cutOff.Store(false)
			return nil
		}
		if err := backoff.Sleep(ctx, originPoll); err != nil {
			return fmt.Errorf("bucket %q: wait for the mirror to catch up with its origin: %w", st.Bucket, err)
		}
	}
}

// LacksOwnWrite reports whether a mirror may not have copied the last write that was sent through it.
func (st *Stream) LacksOwnWrite(ctx context.Context) bool {
	written := st.API.Reach.Acked.Load()
	if st.Settings.Load().State.LastSeq >= written {
		return false
	}
	info, err := st.ReadSettings(ctx)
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

package bucket

import (
	"context"
	"sync/atomic"
	"time"
)

// StartDeadline is embedded by a bucket. It holds the deadline of a node's start, which the follower's context lacks,
// so that a bucket that the follower creates does not wait for servers past it.
type StartDeadline struct{ at atomic.Pointer[time.Time] }

func (d *StartDeadline) startDeadline() *StartDeadline { return d }

// NoteStart gives a bucket that has a StartDeadline the deadline of ctx, if there is one.
func NoteStart(ctx context.Context, bucket any) {
	owner, ok := bucket.(interface{ startDeadline() *StartDeadline })
	if at, has := ctx.Deadline(); ok && has {
		owner.startDeadline().at.Store(&at)
	}
}

// DeadlineOf returns what NoteStart has noted last, or the zero time.
func DeadlineOf(d *StartDeadline) time.Time {
	if at := d.at.Load(); at != nil {
		return *at
	}
	return time.Time{}
}

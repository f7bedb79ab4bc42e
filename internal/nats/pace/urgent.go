package pace

import (
	"context"
	"time"
)

type urgentKey struct{}

// Urgent marks the requests made with the returned context as those of a heartbeat with this TTL. A bucket may send them
// again on a second connection; see package lifeline.
func Urgent(ctx context.Context, ttl time.Duration) context.Context {
	return context.WithValue(ctx, urgentKey{}, ttl)
}

// Urgency returns the TTL that was passed to Urgent, or 0.
func Urgency(ctx context.Context) time.Duration {
	ttl, _ := ctx.Value(urgentKey{}).(time.Duration)
	return ttl
}

package bucket

import (
	"context"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// BurialAuthor labels the delete marker that a node writes for a row that has expired. Other clients see a delete.
// fold reads such a burial as an age-out marker, so it is nobody's write, and a table may keep the row.
const BurialAuthor = "fold: expiry"

// IsBurial reports whether an update is such a marker.
func IsBurial(u *kv.Update) bool { return u.Reason == kv.ReasonMaxAge && u.Author == BurialAuthor }

// IsPermanentBurial reports whether a message is a burial without a TTL. The server's own age-out markers all have one.
func IsPermanentBurial(op kv.Op, ttl time.Duration) bool { return op == kv.OpAgedOut && ttl == 0 }

type burialKey struct{}

// AsBurial returns the context for the delete of a burial. The marker gets the TTL, or is permanent if that is 0.
func AsBurial(ctx context.Context, ttl time.Duration) context.Context {
	return context.WithValue(ctx, burialKey{}, ttl)
}

// BurialOf reports whether a context comes from AsBurial, and with which TTL.
func BurialOf(ctx context.Context) (ttl time.Duration, ok bool) {
	ttl, ok = ctx.Value(burialKey{}).(time.Duration)
	return ttl, ok
}

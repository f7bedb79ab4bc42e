package bucket

import "context"

// BurialAuthor labels the delete marker that a node writes for a row that has expired. Such a burial changes no row, so
// an undo does not take it for a later write.
const BurialAuthor = "fold: expiry"

type burialKey struct{}

// AsBurial returns the context for the delete of a burial.
func AsBurial(ctx context.Context) context.Context { return context.WithValue(ctx, burialKey{}, true) }

// IsBurial reports whether a context comes from AsBurial.
func IsBurial(ctx context.Context) bool { return ctx.Value(burialKey{}) != nil }

package bucket

import (
	"context"
	"iter"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// This file has what a write tells its bucket through its context, apart from its claims.

type forWriteKey struct{}

// ForWrite returns the context of the reads that precede a write. Like the write, they wait for a server that restarts.
func ForWrite(ctx context.Context) context.Context {
	return context.WithValue(ctx, forWriteKey{}, true)
}

// IsForWrite reports whether ctx derives from [ForWrite].
func IsForWrite(ctx context.Context) bool { return ctx.Value(forWriteKey{}) != nil }

// WithHalfTheTime returns the context of a question to the nodes. It leaves the write the other half of its time.
func WithHalfTheTime(ctx context.Context) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok {
		return context.WithTimeout(ctx, time.Until(deadline)/2)
	}
	return ctx, func() {}
}

// Locked is a bucket in memory that no other write can change.
type Locked interface {
	// Last returns a key's last message, or nil.
	Last(key string) *kv.Update
	// After returns the last message of each key that was written after a revision.
	After(revision uint64) iter.Seq[*kv.Update]
}

// Verifier takes the place of claims in a bucket in memory, which calls it just before it stores a row or a batch.
// key is that of the first message. An error refuses the write.
type Verifier func(key string, b Locked) error

type verifierKey struct{}

// WithVerifier returns the context of a write that has a verifier.
func WithVerifier(ctx context.Context, v Verifier) context.Context {
	return context.WithValue(ctx, verifierKey{}, v)
}

// Verify calls the context's verifier, if it has one.
func Verify(ctx context.Context, key string, b Locked) error {
	if v, ok := ctx.Value(verifierKey{}).(Verifier); ok {
		return v(key, b)
	}
	return nil
}

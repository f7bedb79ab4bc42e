// Package bulk is the interface through which a plan reads and writes many keys of a NATS bucket quickly.
package bulk

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// ErrNeedsBatch means that nothing was sent, because the server must check the fence too. That takes an atomic batch.
var ErrNeedsBatch = errors.New("the writes need an atomic batch")

// TTLNever is the only negative TTL that a NATS bucket writes. It exempts a value from the bucket's max age.
const TTLNever time.Duration = math.MinInt64 + 1

// Bucket is an optional interface of a kv.Bucket.
type Bucket interface{ Bulk() Log }

// Log reads and writes many keys.
type Log interface {
	// Origin returns the bucket that stores the writes, which is another one for a mirror.
	Origin(ctx context.Context) (kv.Bucket, error)
	// Created returns when the bucket was created, as of its cached settings. The bucket must be open.
	Created() time.Time
	// MaxBatch returns the most messages of an atomic batch.
	MaxBatch() int
	// MayHaveTwoLeaders reports whether a replica was unreachable at the last call of Info. Confirming a read of one
	// key then takes a write.
	MayHaveTwoLeaders() bool
	// Deduplicates reports whether the server can tell a repeated write from a new one, by the cached settings.
	Deduplicates() bool
	// TTLSettings reports whether a value may have a TTL, and whether a key may have earlier values. It sends no
	// request once the bucket is open.
	TTLSettings(ctx context.Context) (hasTTLs, hasHistory bool, err error)
	// AwaitConnection waits while the client reconnects, for as long as a write does. A request would outlast its
	// context then, since nats.go holds a mutex while it dials.
	AwaitConnection(ctx context.Context) error
	// IsDisconnect reports whether a request failed because the connection broke.
	IsDisconnect(err error) bool
	// IsDenied reports whether the user lacks the permission for a request.
	IsDenied(err error) bool
	// IsFull reports whether a write was refused because of the bucket's limit on its bytes or messages.
	IsFull(err error) bool
	// Room returns what is left within those limits, for writes to keys that begin with prefix. That is empty or ends in a dot.
	Room(ctx context.Context, prefix string) (Room, error)
	// IsAccountFull reports whether a write was refused, with nothing stored, at the account's limit on storage.
	IsAccountFull(err error) bool
	// AccountRoom returns the bytes that the bucket can store within that limit. Not every writer may ask for it.
	AccountRoom(ctx context.Context) (int64, error)
	// List is like kv.Reader's LastVersions, with values.
	List(ctx context.Context, l Listing, visit func(*kv.Update)) error
	// Check returns a *kv.BatchError for the first operation whose key, TTL or size the bucket would refuse. It writes nothing.
	// If atomic is true, sizes include the headers of one batch.
	Check(ctx context.Context, ops []kv.BatchOp, atomic bool) error
	// Pipeline sends each operation once, on condition of its At, and then waits for the answers. After an error nothing was sent.
	Pipeline(ctx context.Context, ops []kv.BatchOp) ([]Answer, error)
}

// Room holds the number of bytes and messages that a bucket can still store.
type Room struct {
	// Bytes and Messages are very large if there is no limit.
	Bytes, Messages int64
	// Overhead is about what a conditional write takes besides its key and its value.
	Overhead int64
	// Replaces reports whether a write to a key that has a message removes an older one, since the key's history is full.
	Replaces func(key string) bool
}

// Answer is the result of one operation. A failed condition matches kv.ErrNotWritten, since only a read shows whether the
// key has changed.
type Answer struct {
	Revision uint64
	Err      error
}

// OriginOf returns the bucket that stores b's writes.
func OriginOf(ctx context.Context, b kv.Bucket) (kv.Bucket, error) {
	if b, ok := b.(Bucket); ok {
		return b.Bulk().Origin(ctx)
	}
	return b, nil
}

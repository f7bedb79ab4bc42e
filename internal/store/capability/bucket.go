package capability

import (
	"context"
	"reflect"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/runtime/kv"
)

// Bucket has the capabilities of a bucket or a stream. Each is nil if the log lacks it.
type Bucket struct {
	Reader      kv.Reader
	Syncer      kv.Syncer
	Batcher     kv.Batcher
	Fencer      kv.Fencer
	Seeker      Seeker
	Lazy        Lazy
	Recreatable Recreatable
	// Bulk is set for a bucket in NATS.
	Bulk bulk.Log
}

// OfBucket returns the capabilities of a log, which may be nil. It sends no request.
func OfBucket(log kv.Watcher) (has Bucket) {
	has.Reader, _ = log.(kv.Reader)
	has.Syncer, _ = log.(kv.Syncer)
	has.Batcher, _ = log.(kv.Batcher)
	has.Fencer, _ = log.(kv.Fencer)
	has.Seeker, _ = log.(Seeker)
	has.Lazy, _ = log.(Lazy)
	has.Recreatable, _ = log.(Recreatable)
	if b, ok := log.(bulk.Bucket); ok {
		has.Bulk = b.Bulk()
	}
	return has
}

// Named is a log that has a name. Every kv.Bucket is one, but a kv.Watcher need not be.
type Named interface{ Name() string }

// Lazy is a bucket that its first request may create.
type Lazy interface {
	// MustExist keeps it from being created. A fold with a cursor could not follow a new bucket.
	MustExist()
}

// Recreatable is a bucket that a fold may create again, if all its rows are owned or expire.
type Recreatable interface {
	// Creator returns a function that creates it even after MustExist, or nil if it had to exist from the start.
	Creator() func(context.Context) error
}

// Reacher is a log that can find out quickly whether its server is there.
type Reacher interface {
	// Reach returns nil once the server has answered one request, and fails at once if the connection is down. It
	// calls heard at each sign of life before the answer, such as a step of a handshake.
	Reach(ctx context.Context, heard func()) error
}

// Described has the methods of a bucket or a stream that Reach calls.
type Described interface {
	Info(context.Context) (kv.LogInfo, error)
}

// Reach calls the log's Reach. If it has none, Reach asks for its state.
func Reach(ctx context.Context, log Described, heard func()) error {
	if r, ok := log.(Reacher); ok {
		return r.Reach(ctx, heard)
	}
	_, err := log.Info(ctx)
	return err
}

// Seeker is a log that can be read by revision.
type Seeker interface {
	// EntryFrom returns the first message at or after a revision.
	EntryFrom(ctx context.Context, revision uint64) (kv.Entry, error)
}

// Some capabilities are those of a bucket's parts, which a wrapper of the bucket passes on unchanged:
//
//	a watch               kv.Lookahead, and drainer in package settle
//	the heartbeat bucket  Bounded and keeper in package sessions
//	a trim.Log            trim.Limits, and reviver in package sessions

// bucketLosses lists the capabilities whose absence causes no error. Without kv.Syncer, kv.Batcher or kv.Coordinator, the call
// that needs one returns a *kv.UnsupportedError.
var bucketLosses = []loss{
	{reflect.TypeFor[kv.Fencer](), "writes without a token ignore the bucket's fence, and fences, sessions and elections fail"},
	{reflect.TypeFor[Lazy](), "a lost bucket may be created again before its backup is restored"},
	{reflect.TypeFor[Recreatable](), "a lost bucket of owned rows is not created again"},
	{reflect.TypeFor[trim.Trimmed](), "the markers of owned rows are not removed, and a delete whose marker a peer has removed is found late"},
	{reflect.TypeFor[bucket.FenceBucket](), "a first fence does not wait for writes that are on their way"},
	{reflect.TypeFor[kv.LeaderConfirmer](), "a write may trust a replaced stream leader about the fence"},
	{reflect.TypeFor[bucket.EntryConfirmer](), "a Mutate or a plan may decide not to write because of a stale row"},
	{reflect.TypeFor[Reacher](), "a start without a connection takes half a second longer"},
	{reflect.TypeFor[Seeker](), "a new fence causes an audit"},
	{reflect.TypeFor[bulk.Bucket](), "plans are slower, and don't check for room"},
}

// HiddenByBucket returns what a fold loses because log is a wrapper.
func HiddenByBucket(log kv.Watcher) []string { return hidden(log, bucketLosses) }

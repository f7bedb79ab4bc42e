// Package kvwatch implements the watches and listings of package natskv, each with a pull consumer of its own.
// The comment in watch.go explains how a watch works, and that in open.go when a cursor can be resumed.
package kvwatch

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/runtime/kv"
)

// Bucket opens the stream of a [Source].
type Bucket interface {
	// MustExist keeps the bucket from being created.
	MustExist()
	// ReadyWithInfo opens the bucket unless it is open. It may return what Stream.InfoWithReserved would, and the time
	// at which it asked for that. Otherwise info is nil.
	ReadyWithInfo(ctx context.Context) (info *jetstream.StreamInfo, asked time.Time, err error)
	// OpenOrigin opens the bucket that is mirrored, without creating it.
	OpenOrigin(ctx context.Context, mirror *jetstream.StreamSource) (*Source, error)
}

// Config has the settings of natskv.WatchConfig, with their defaults applied.
type Config struct {
	Batch, MaxBytes       int
	Heartbeat, ProbeEvery time.Duration
}

// Source opens the watches of one bucket. It is safe for concurrent use.
type Source struct {
	bucket Bucket
	stream *kvstream.Stream
	cfg    Config

	watches sync.Map // the open ones, as keys
	// watched is set once a watch has begun to open.
	watched     atomic.Bool
	idle        idleMirror
	originReads originReads
	// stalledOn names the server of a consumer that has stalled, until the next consumer is created.
	stalledOn atomic.Pointer[string]
}

// New returns the source of a bucket's watches. It sends no request.
func New(b Bucket, stream *kvstream.Stream, cfg Config) *Source {
	return &Source{bucket: b, stream: stream, cfg: cfg}
}

// Open starts a watch, which the caller must close.
func (src *Source) Open(ctx context.Context, req kv.OpenRequest) (kv.Watch, error) {
	w, err := src.open(ctx, req, "", openWatch)
	if err != nil {
		return nil, err
	}
	return w, nil
}

// Offer passes stream info to the open watches.
func (src *Source) Offer(info *jetstream.StreamInfo) {
	for w := range src.watches.Range {
		w.(*watch).offer(info)
	}
}

// WatchesAllKeys reports whether an open watch has no scope.
func (src *Source) WatchesAllKeys() bool {
	for w := range src.watches.Range {
		if w.(*watch).req.Scope.IsAll() {
			return true
		}
	}
	return false
}

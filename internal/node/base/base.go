// Package base has what the packages peers, exports and permit share: the description of their node, and the pace of
// their tasks.
package base

import (
	"log/slog"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// Config describes a node.
type Config struct {
	JS jetstream.JetStream
	// Bucket is the name of the node's bucket, and Log reads it.
	Bucket string
	Log    kv.Watcher
	// Dir is the store's directory, or empty if it has none.
	Dir    string
	Logger *slog.Logger
}

const (
	// LookEvery is how often a task looks for a change that sends no signal, such as the bucket's first limit.
	LookEvery = 5 * time.Second
	// Rest is the least time between two runs of a task that each change of the fold wakes.
	Rest = 100 * time.Millisecond
)

// Pause returns the time before a waiting node's next look. A thousand such nodes look 170 times a second.
func Pause(n int) time.Duration {
	return backoff.Shorten(backoff.Double(250*time.Millisecond, n, 8*time.Second))
}

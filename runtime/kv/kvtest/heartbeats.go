package kvtest

import (
	"context"
	"fmt"

	"github.com/typedfold/fold/runtime/kv"
)

var _ kv.Coordinator = (*Log)(nil)

// Heartbeats returns a *Log of its own, the same at each call. See kv.Coordinator.
func (l *Log) Heartbeats(_ context.Context, create bool) (kv.Bucket, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	name := l.opts.Bucket + kv.HeartbeatSuffix
	if l.heartbeats == nil && !create {
		return nil, fmt.Errorf("bucket %q: %w", name, kv.ErrBucketNotFound)
	}
	if l.heartbeats == nil {
		l.heartbeats = NewLog(Options{Bucket: name, Now: l.opts.Now})
	}
	return l.heartbeats, nil
}

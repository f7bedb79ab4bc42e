package kv

import "context"

// HeartbeatSuffix is added to a bucket's name to name the bucket of its heartbeats.
const HeartbeatSuffix = "-owners"

// Coordinator is an optional interface of a Bucket that supports sessions and elections. Applications use it through a
// fold's OpenSession and Campaign.
type Coordinator interface {
	Fencer
	// ReplaceFence is like InstallFence, but returns a *FenceMovedError unless the current record is the one at revision, or
	// there is none and revision is 0.
	ReplaceFence(ctx context.Context, token string, revision uint64) (Version, error)
	// Heartbeats opens the bucket that holds the heartbeats of this one's sessions and leader. If it does not exist and create
	// is false, the error matches ErrBucketNotFound.
	Heartbeats(ctx context.Context, create bool) (Bucket, error)
}

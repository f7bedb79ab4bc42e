package natskv

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

var _ kv.Coordinator = (*Bucket)(nil)

const (
	// heartbeatAge removes the keys of old sessions. After a longer outage, owners must open new ones.
	heartbeatAge = 7 * 24 * time.Hour
	// heartbeatBytes is for accounts that require a size limit. It holds half a million sessions.
	heartbeatBytes = 64 << 20
)

// Heartbeats opens the bucket <name>-owners, or for a mirror that of its origin. It is created with this bucket's storage,
// replicas and placement. See [kv.Coordinator].
func (b *Bucket) Heartbeats(ctx context.Context, create bool) (kv.Bucket, error) {
	ctx, cancel := b.deadline(ctx)
	defer cancel()
	b, err := b.writeTarget(ctx)
	if err != nil {
		return nil, err
	}
	// Processes that used different heartbeat buckets for the same rows would delete the rows of each other's live sessions.
	data := b.settings.Load().Config
	switch {
	case data.Mirror != nil:
		return nil, fmt.Errorf("bucket %q: the heartbeats are beside its origin %s, which can't be reached", b.name, data.Mirror.Name)
	case len(data.Sources) > 0:
		return nil, b.unsupported("heartbeats", "Sources", "sources rows from other streams", "open sessions and campaign on the bucket that the rows are written to")
	}
	cfg := BucketConfig{
		Description: "Heartbeats of the sessions and the leader of bucket " + b.name,
		Storage:     data.Storage, Replicas: data.Replicas, Placement: data.Placement, MaxAge: heartbeatAge, AtomicPublish: Off,
		MaxControlLine: b.cfg.MaxControlLine, Timeout: b.cfg.Timeout,
	}
	if data.MaxBytes > 0 {
		cfg.MaxBytes = heartbeatBytes
	}
	beats, err := newBucket(b.js, b.name+kv.HeartbeatSuffix, cfg)
	if err != nil {
		return nil, err
	}
	beats.creates.Store(create)
	if err := beats.ready(ctx); err != nil {
		return nil, beats.noRoom(err)
	}
	return beats, nil
}

// The limits for which JetStream refuses to create a stream, by their error codes.
var limitsByCode = map[uint16]string{10027: "max_streams", 10028: "max_mem", 10047: "max_file", 10122: "max_stream_bytes"}

// codeNoPeers is how a cluster reports that too few of its servers have room, or are up.
const codeNoPeers = 10005

// noRoom returns an error that names the limit which kept the bucket from being created, or else err.
func (b *Bucket) noRoom(err error) error {
	api, ok := errors.AsType[*APIError](err)
	if !ok {
		return err
	}
	limit := limitsByCode[api.ErrCode]
	if api.ErrCode == codeNoPeers && !strings.Contains(api.Description, "offline") {
		limit = "Placement"
	}
	if limit == "" {
		return err
	}
	return b.unsupported("create bucket", limit, "can't be created: "+api.Description,
		fmt.Sprintf("make room for it, or create a smaller one: `nats kv add %s --replicas %d --ttl %v --max-bucket-size 1MB`", b.name, max(1, b.cfg.Replicas), b.cfg.MaxAge))
}

package natskv_test

import (
	"context"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/kvconform"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/protocol"
)

func TestConformance(t *testing.T) {
	t.Parallel()
	kvconform.Run(t, func(t *testing.T) kvconform.Target {
		can := kvconform.Capabilities{TTL: true, AgeOut: true, PurgeMarkers: true}
		return target(t, natskv.BucketConfig{MarkerTTL: time.Minute}, can)
	})
}

func TestConformanceOfAReferenceBucket(t *testing.T) {
	t.Parallel()
	kvconform.Run(t, func(t *testing.T) kvconform.Target {
		cfg := natskv.BucketConfig{EmptyPut: natskv.EmptyPutIsTombstone, MessageTTL: natskv.Off}
		return target(t, cfg, kvconform.Capabilities{EmptyPutIsTombstone: true, PurgeMarkers: true})
	})
}

func target(t *testing.T, cfg natskv.BucketConfig, can kvconform.Capabilities) kvconform.Target {
	return targetOf(newRig(t, cfg), cfg, can)
}

func targetOf(r *rig, cfg natskv.BucketConfig, can kvconform.Capabilities) kvconform.Target {
	return kvconform.Target{
		Bucket: r.bucket,
		Can:    can,
		Markers: protocol.MarkerRules{
			Purge: true, Rollup: true, MessageTTL: cfg.MarkerTTL > 0, MarkerTTL: cfg.MarkerTTL.Nanoseconds(),
		},
		Admin: kvconform.Admin{
			EvictTo: func(ctx context.Context, rev uint64) error {
				s, err := r.js.Stream(ctx, "KV_b")
				if err != nil {
					return err
				}
				if cfg.MarkerTTL > 0 && s.CachedInfo().State.Consumers > 0 {
					if err := awaitShortestTTL(ctx, s); err != nil {
						return err
					}
				}
				return s.Purge(ctx, jetstream.WithPurgeSequence(rev))
			},
			Recreate: func(ctx context.Context) error {
				if err := r.js.DeleteStream(ctx, "KV_b"); err != nil {
					return err
				}
				_, err := natskv.Open(ctx, r.js, "b", cfg)
				return err
			},
			PutAgedOut: func(ctx context.Context, key string, value []byte) error {
				if _, err := r.bucket.Put(ctx, key, value, kv.PutOptions{TTL: time.Second}); err != nil {
					return err
				}
				return testkit.Poll(ctx, func() bool { return r.agedOut(ctx, key) })
			},
			PurgeMarkers: func(ctx context.Context) error {
				bucket, err := r.js.KeyValue(ctx, "b")
				if err != nil {
					return err
				}
				return bucket.PurgeDeletes(ctx, jetstream.DeleteMarkersOlderThan(-1))
			},
		},
	}
}

// awaitShortestTTL waits until a TTL could have removed every message of s. An open watch relies on it that no younger message
// is evicted, so only then is a purge the same to it as an eviction.
func awaitShortestTTL(ctx context.Context, s jetstream.Stream) error {
	return testkit.Poll(ctx, func() bool {
		info, err := s.Info(ctx)
		return err == nil && info.TimeStamp.Sub(info.State.LastTime) > time.Second
	})
}

// agedOut reports whether the server has replaced a key's value with its marker.
func (r *rig) agedOut(ctx context.Context, key string) bool {
	e, err := r.bucket.Entry(ctx, key)
	return err == nil && e.Op == kv.OpAgedOut
}

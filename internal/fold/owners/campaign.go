package owners

import (
	"context"
	"errors"
	"time"

	"github.com/typedfold/fold/internal/sys/elect"
	"github.com/typedfold/fold/runtime/kv"
)

const leaderKey = "leader"

// Campaign is elect.Campaign for a bucket.
func Campaign(ctx context.Context, b Bucket, ttl time.Duration) (*elect.Term, error) {
	return elect.Campaign(ctx, &election{bucket: b, beats: heartbeats{of: b, create: true}}, ttl)
}

// election implements elect.Target.
type election struct {
	bucket Bucket
	beats  heartbeats
}

func resignation(token string) string { return token + " " + ended }

func (e *election) Read(ctx context.Context) (elect.Seen, error) {
	fence, err := e.bucket.FenceRecord(ctx)
	if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
		return elect.Seen{}, err
	}
	var beat kv.Entry
	err = e.beats.do(ctx, func(b kv.Bucket) (err error) {
		beat, err = read(ctx, b, leaderKey)
		return err
	})
	resigned := string(beat.Value) == resignation(fence.Token)
	return elect.Seen{Token: fence.Token, Fence: fence.Revision, Beat: beat.Version.Seq(), Resigned: resigned}, err
}

func (e *election) Claim(ctx context.Context, token string, after uint64) error {
	if _, err := e.bucket.ReplaceFence(ctx, token, after); !errors.Is(err, kv.ErrFenceMoved) {
		return err
	}
	return nil
}

func (e *election) Beat(ctx context.Context, token string, resign bool) error {
	if resign {
		token = resignation(token)
	}
	return e.beats.do(ctx, func(b kv.Bucket) error {
		_, err := b.Put(ctx, leaderKey, []byte(token), kv.PutOptions{})
		return err
	})
}

func (e *election) Permanent(err error) bool { return permanent(err) }

package permit

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/fold/recovery/shares"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// progressKey has the record of fold recover, in the permit's bucket. No node reads it.
const progressKey = "recover"

// ErrUnmarkedPermits means that an early release has created the permit's bucket. Nodes recognize such a bucket by its
// only key, so it can't hold another.
var ErrUnmarkedPermits = errors.New("an early release has created the permit's bucket")

// ReadProgress returns the record of fold recover, or the zero value if there is none.
func ReadProgress(ctx context.Context, js jetstream.JetStream, bucket string) (p shares.Progress, err error) {
	value, found, err := readBesidePermit(ctx, js, bucket, progressKey)
	if found {
		err = json.Unmarshal(value, &p)
	}
	if err != nil {
		return p, fmt.Errorf("read key %q of bucket %q: %w", progressKey, sidebucket.Permit.Bucket(bucket), err)
	}
	return p, nil
}

// WriteProgress replaces the record of fold recover.
func WriteProgress(ctx context.Context, js jetstream.JetStream, bucket string, p shares.Progress) error {
	value, _ := json.Marshal(p) // it can't fail
	b, found, err := openPermits(ctx, js, bucket, len(value))
	if err == nil && !sidebucket.Describes(found.Info.Config.Description) {
		err = ErrUnmarkedPermits
	}
	if err == nil {
		_, err = b.Put(ctx, progressKey, value, kv.PutOptions{})
	}

	if err != nil {
		return fmt.Errorf("record the progress of the recovery: %w", err)
	}
	return nil
}

// RemoveProgress removes the record of fold recover.
func RemoveProgress(ctx context.Context, js jetstream.JetStream, bucket string) error {
	b, err := natskv.LazyBind(js, sidebucket.Permit.Bucket(bucket), natskv.BucketConfig{})
	if err == nil {
		_, err = b.Delete(ctx, progressKey, kv.DeleteOptions{})
	}
	return err
}

// openPermits returns the permit's bucket for a write of size bytes. It creates the bucket if that is missing.
func openPermits(
	ctx context.Context, js jetstream.JetStream, bucket string, size int,
) (*natskv.Bucket, sidebucket.Found, error) {
	set := sidebucket.Of(js, bucket, natsperm.Request).WithTries(jsapi.CommandTries, nil)
	found, err := set.Ensure(ctx, sidebucket.Permit)
	if err != nil {
		return nil, found, err
	}
	_ = set.Maintain(ctx, sidebucket.Permit) // the permit works with any settings, and fold bucket check shows wrong ones

	_ = set.MakeRoom(ctx, sidebucket.Permit, found, size) // the write reports a lack of room

	b, err := natskv.LazyBind(js, sidebucket.Permit.Bucket(bucket), natskv.BucketConfig{})
	return b, found, err
}

// readBesidePermit returns the value of a key of the permit's bucket, or false if the key or the bucket is missing.
func readBesidePermit(ctx context.Context, js jetstream.JetStream, bucket, key string) ([]byte, bool, error) {
	permits, err := natskv.LazyBind(js, sidebucket.Permit.Bucket(bucket), natskv.BucketConfig{})
	if err != nil {
		return nil, false, err
	}

	var e kv.Entry
	if _, err = sidebucket.Of(js, bucket, natsperm.Request).Find(ctx, sidebucket.Permit); err == nil {
		e, err = permits.Get(ctx, key)
	}
	if errors.Is(err, kv.ErrBucketNotFound) || errors.Is(err, kv.ErrKeyNotFound) {
		return nil, false, nil
	}
	return e.Value, err == nil, err
}

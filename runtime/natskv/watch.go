package natskv

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/kvwatch"
	"github.com/typedfold/fold/runtime/kv"
)

// Keys lists the keys in scope that have a value, except reserved keys. It does not fetch values. A key written during
// the listing may be repeated, in version order.
func (b *Bucket) Keys(ctx context.Context, scope kv.Scope) iter.Seq2[kv.KeyVersion, error] {
	return func(yield func(kv.KeyVersion, error) bool) {
		err := b.watches.List(ctx, scope, kvwatch.Keys, func(u *kv.Update) bool {
			return u.Op != kv.OpPut || kv.Reserved(u.Key) || yield(keyVersionOf(u), nil)
		})
		if err != nil {
			yield(kv.KeyVersion{}, fmt.Errorf("list keys: %w", err))
		}
	}
}

// LastVersions lists the last message of each key in scope, including tombstones and reserved keys. It does not fetch
// values.
func (b *Bucket) LastVersions(ctx context.Context, scope kv.Scope) iter.Seq2[kv.KeyVersion, error] {
	return func(yield func(kv.KeyVersion, error) bool) {
		err := b.watches.List(ctx, scope, kvwatch.Keys, func(u *kv.Update) bool {
			return yield(keyVersionOf(u), nil)
		})
		if err != nil {
			yield(kv.KeyVersion{}, fmt.Errorf("list last versions: %w", err))
		}
	}
}

// VersionsAfter lists the messages after a revision, in order and without their values. After 0 it is like
// [Bucket.LastVersions]. It is for the packages of this module.
func (b *Bucket) VersionsAfter(ctx context.Context, revision uint64) iter.Seq2[kv.KeyVersion, error] {
	return b.VersionsIn(ctx, kv.AllKeys(), revision)
}

// VersionsIn is like [Bucket.VersionsAfter], but lists only the keys of a scope.
func (b *Bucket) VersionsIn(ctx context.Context, scope kv.Scope, revision uint64) iter.Seq2[kv.KeyVersion, error] {
	return func(yield func(kv.KeyVersion, error) bool) {
		req := kv.OpenRequest{Scope: scope, After: kv.CursorAt(revision), OnGap: kv.GapIgnored}
		err := b.watches.ListFrom(ctx, req, "", kvwatch.Keys,
			func(u *kv.Update) bool { return yield(keyVersionOf(u), nil) })
		if err != nil {
			yield(kv.KeyVersion{}, fmt.Errorf("list the versions after revision %d: %w", revision, err))
		}
	}
}

// Sampler reads samples of the bucket, whose stream info describes. It is for the packages of this module.
func (b *Bucket) Sampler(info *jetstream.StreamInfo) kvwatch.Sampler { return b.watches.Sampler(info) }

func keyVersionOf(u *kv.Update) kv.KeyVersion {
	return kv.KeyVersion{Key: u.Key, Version: u.Version, Op: u.Op, UnixNano: u.UnixNano, TTL: u.Lifetime()}
}

// Scan is like [Bucket.Keys], but also returns the values.
func (b *Bucket) Scan(ctx context.Context, scope kv.Scope) iter.Seq2[kv.Entry, error] {
	return func(yield func(kv.Entry, error) bool) {
		err := b.watches.List(ctx, scope, kvwatch.Entries, func(u *kv.Update) bool {
			return u.Op != kv.OpPut || kv.Reserved(u.Key) || yield(kv.Entry{Update: *u}, nil)
		})
		if err != nil {
			yield(kv.Entry{}, fmt.Errorf("scan: %w", err))
		}
	}
}

// Open starts a watch with its own consumer. The caller must close it. If the cursor cannot be resumed without a gap,
// Open returns a *kv.ExpiredError or a *kv.LogChangedError and consumes nothing. A mirror that has yet to reach the
// cursor gives another error, after which the caller should try again.
func (b *Bucket) Open(ctx context.Context, req kv.OpenRequest) (kv.Watch, error) {
	w, err := b.watches.Open(ctx, req)
	if err != nil {
		return nil, fmt.Errorf("open watch: %w", err)
	}
	return w, nil
}

// opener implements kvwatch.Bucket, whose methods Bucket must not export.
type opener struct{ b *Bucket }

func (o opener) MustExist() { o.b.MustExist() }

func (o opener) ReadyWithInfo(ctx context.Context) (*jetstream.StreamInfo, time.Time, error) {
	return o.b.readyWithInfo(ctx)
}

func (o opener) OpenOrigin(ctx context.Context, mirror *jetstream.StreamSource) (*kvwatch.Source, error) {
	origin, err := o.b.originOf(mirror)
	if err != nil {
		return nil, err
	}
	origin.MustExist()
	return origin.watches, origin.ready(ctx)
}

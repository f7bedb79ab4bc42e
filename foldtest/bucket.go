package foldtest

import (
	"context"
	"iter"

	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// linkedBucket is a bucket as one process reaches it. It does not embed the log, so that no request can bypass the link.
type linkedBucket struct {
	log  *kvtest.Log
	link *link
}

// send makes a request over a link.
func send[T any](ctx context.Context, l *link, request func() (T, error)) (zero T, _ error) {
	if err := l.await(ctx); err != nil {
		return zero, err
	}
	return request()
}

// list makes a listing over a link.
func list[T any](ctx context.Context, l *link, all iter.Seq2[T, error]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		if err := l.await(ctx); err != nil {
			var zero T
			yield(zero, err)
			return
		}
		all(yield)
	}
}

func (b *linkedBucket) Name() string { return b.log.Name() }

// Reach implements capability.Reacher.
func (b *linkedBucket) Reach(context.Context, func()) error {
	if b.link.isCut() {
		return errCutOff
	}
	return nil
}

func (b *linkedBucket) Open(ctx context.Context, req kv.OpenRequest) (kv.Watch, error) {
	w, err := send(ctx, b.link, func() (kv.Watch, error) { return b.log.Open(ctx, req) })
	if err != nil {
		return nil, err
	}
	return b.link.track(ctx, w)
}

func (b *linkedBucket) Heartbeats(ctx context.Context, create bool) (kv.Bucket, error) {
	return send(ctx, b.link, func() (kv.Bucket, error) { return b.link.carry(b.log.Heartbeats(ctx, create)) })
}

func (b *linkedBucket) Head(ctx context.Context) (_ kv.LogInfo, wrote bool, _ error) {
	if err := b.link.await(ctx); err != nil {
		return kv.LogInfo{}, false, err
	}
	return b.log.Head(ctx)
}

func (b *linkedBucket) HasChecks() bool { return b.log.HasChecks() }

func (b *linkedBucket) WriteBatch(ctx context.Context, batch kv.Batch) (kv.Version, error) {
	return send(ctx, b.link, func() (kv.Version, error) { return b.log.WriteBatch(ctx, batch) })
}

func (b *linkedBucket) Get(ctx context.Context, key string) (kv.Entry, error) {
	return send(ctx, b.link, func() (kv.Entry, error) { return b.log.Get(ctx, key) })
}

func (b *linkedBucket) Entry(ctx context.Context, key string) (kv.Entry, error) {
	return send(ctx, b.link, func() (kv.Entry, error) { return b.log.Entry(ctx, key) })
}

func (b *linkedBucket) Keys(ctx context.Context, scope kv.Scope) iter.Seq2[kv.KeyVersion, error] {
	return list(ctx, b.link, b.log.Keys(ctx, scope))
}

func (b *linkedBucket) LastVersions(ctx context.Context, scope kv.Scope) iter.Seq2[kv.KeyVersion, error] {
	return list(ctx, b.link, b.log.LastVersions(ctx, scope))
}

func (b *linkedBucket) Scan(ctx context.Context, scope kv.Scope) iter.Seq2[kv.Entry, error] {
	return list(ctx, b.link, b.log.Scan(ctx, scope))
}

func (b *linkedBucket) Put(ctx context.Context, key string, value []byte, o kv.PutOptions) (kv.Version, error) {
	return send(ctx, b.link, func() (kv.Version, error) { return b.log.Put(ctx, key, value, o) })
}

func (b *linkedBucket) Create(ctx context.Context, key string, value []byte, o kv.PutOptions) (kv.Version, error) {
	return send(ctx, b.link, func() (kv.Version, error) { return b.log.Create(ctx, key, value, o) })
}

func (b *linkedBucket) Update(ctx context.Context, key string, value []byte, at kv.Version, o kv.PutOptions) (kv.Version, error) {
	return send(ctx, b.link, func() (kv.Version, error) { return b.log.Update(ctx, key, value, at, o) })
}

func (b *linkedBucket) Delete(ctx context.Context, key string, o kv.DeleteOptions) (kv.Version, error) {
	return send(ctx, b.link, func() (kv.Version, error) { return b.log.Delete(ctx, key, o) })
}

func (b *linkedBucket) FenceRecord(ctx context.Context) (kv.FenceRecord, error) {
	return send(ctx, b.link, func() (kv.FenceRecord, error) { return b.log.FenceRecord(ctx) })
}

func (b *linkedBucket) InstallFence(ctx context.Context, token string) (kv.Version, error) {
	return send(ctx, b.link, func() (kv.Version, error) { return b.log.InstallFence(ctx, token) })
}

func (b *linkedBucket) ReplaceFence(ctx context.Context, token string, revision uint64) (kv.Version, error) {
	return send(ctx, b.link, func() (kv.Version, error) { return b.log.ReplaceFence(ctx, token, revision) })
}

func (b *linkedBucket) ProveFence(ctx context.Context, revision uint64) (kv.Version, error) {
	return send(ctx, b.link, func() (kv.Version, error) { return b.log.ProveFence(ctx, revision) })
}

func (b *linkedBucket) Info(ctx context.Context) (kv.LogInfo, error) {
	return send(ctx, b.link, func() (kv.LogInfo, error) { return b.log.Info(ctx) })
}

// linkedTrimmer removes delete markers over a link.
type linkedTrimmer struct {
	log  trim.Log
	link *link
}

func (b *linkedBucket) Trimmer() trim.Log { return linkedTrimmer{b.log.Trimmer(), b.link} }

func (t linkedTrimmer) State(ctx context.Context) (trim.Bucket, error) {
	return send(ctx, t.link, func() (trim.Bucket, error) { return t.log.State(ctx) })
}

func (t linkedTrimmer) LocalState(ctx context.Context) (trim.Bucket, error) {
	return send(ctx, t.link, func() (trim.Bucket, error) { return t.log.LocalState(ctx) })
}

func (t linkedTrimmer) Record(ctx context.Context, r trim.Record) error {
	if err := t.link.await(ctx); err != nil {
		return err
	}
	return t.log.Record(ctx, r)
}

func (t linkedTrimmer) Remove(ctx context.Context, key string, seen trim.Message) error {
	if err := t.link.await(ctx); err != nil {
		return err
	}
	return t.log.Remove(ctx, key, seen)
}

func (t linkedTrimmer) Mark(ctx context.Context, key string) error {
	if err := t.link.await(ctx); err != nil {
		return err
	}
	return t.log.Mark(ctx, key)
}

func (t linkedTrimmer) IsFull(err error) bool { return t.log.IsFull(err) }

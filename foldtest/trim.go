package foldtest

import (
	"context"

	"github.com/typedfold/fold/internal/bucket"
)

// linkedTrimmer removes delete markers over a link.
type linkedTrimmer struct {
	log  bucket.TrimLog
	link *link
}

func (b *linkedBucket) Trimmer() bucket.TrimLog { return linkedTrimmer{b.log.Trimmer(), b.link} }

func (t linkedTrimmer) State(ctx context.Context) (bucket.TrimState, error) {
	return send(ctx, t.link, func() (bucket.TrimState, error) { return t.log.State(ctx) })
}

func (t linkedTrimmer) LocalState(ctx context.Context) (bucket.TrimState, error) {
	return send(ctx, t.link, func() (bucket.TrimState, error) { return t.log.LocalState(ctx) })
}

func (t linkedTrimmer) Record(ctx context.Context, r bucket.TrimRecord) error {
	if err := t.link.await(ctx); err != nil {
		return err
	}
	return t.log.Record(ctx, r)
}

func (t linkedTrimmer) Remove(ctx context.Context, key string, seen bucket.Message) error {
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

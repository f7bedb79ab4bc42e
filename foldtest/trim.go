package foldtest

import (
	"context"

	"github.com/typedfold/fold/internal/fold/trim"
)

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

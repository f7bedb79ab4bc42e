package natskv

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/runtime/kv"
)

// listStall is how long a listing may make no progress before it fails.
const listStall = 30 * time.Second

// Keys lists the keys in scope that have a value, except reserved keys. It does not fetch values. A key written during
// the listing may be repeated, in version order.
func (b *Bucket) Keys(ctx context.Context, scope kv.Scope) iter.Seq2[kv.KeyVersion, error] {
	return func(yield func(kv.KeyVersion, error) bool) {
		err := b.list(ctx, scope, openKeys, func(u *kv.Update) bool {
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
		err := b.list(ctx, scope, openKeys, func(u *kv.Update) bool {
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
		err := b.listFrom(ctx, req, openKeys, func(u *kv.Update) bool { return yield(keyVersionOf(u), nil) })
		if err != nil {
			yield(kv.KeyVersion{}, fmt.Errorf("list the versions after revision %d: %w", revision, err))
		}
	}
}

func keyVersionOf(u *kv.Update) kv.KeyVersion {
	return kv.KeyVersion{Key: u.Key, Version: u.Version, Op: u.Op, UnixNano: u.UnixNano, TTL: u.TTL}
}

// Scan is like [Bucket.Keys], but also returns the values.
func (b *Bucket) Scan(ctx context.Context, scope kv.Scope) iter.Seq2[kv.Entry, error] {
	return func(yield func(kv.Entry, error) bool) {
		err := b.list(ctx, scope, openEntries, func(u *kv.Update) bool {
			return u.Op != kv.OpPut || kv.Reserved(u.Key) || yield(kv.Entry{Update: *u}, nil)
		})
		if err != nil {
			yield(kv.Entry{}, fmt.Errorf("scan: %w", err))
		}
	}
}

// list is a re-list that stops once the frontier has reached the log's head and nothing is pending. A key that is
// overwritten meanwhile moves behind that head, and the pending count may not show it yet, so list then reads the head
// once more and continues up to it.
func (b *Bucket) list(ctx context.Context, scope kv.Scope, kind openKind, visit func(*kv.Update) bool) error {
	return b.listFrom(ctx, kv.OpenRequest{Scope: scope}, kind, visit)
}

// listFrom is list for a request, which may have a cursor.
func (b *Bucket) listFrom(ctx context.Context, req kv.OpenRequest, kind openKind, visit func(*kv.Update) bool) error {
	w, err := b.open(ctx, req, kind)
	if err != nil {
		return err
	}
	defer w.abandon(ctx)
	if more, err := w.listUpTo(ctx, w.info.Last, visit); err != nil || !more {
		return err
	}
	info, err := w.bounds(ctx)
	if err != nil {
		return jsclient.AsBucketError(b.name, err)
	}
	_, err = w.listUpTo(ctx, info.State.LastSeq, visit)
	return err
}

// listUpTo visits the updates up to head, and returns false if visit did.
func (w *watch) listUpTo(ctx context.Context, head uint64, visit func(*kv.Update) bool) (more bool, err error) {
	w.plan.goal.rev, w.plan.received = head, unprobed
	for d := (kv.Delivery{Frontier: w.out.reported.rev}); d.Frontier < head || d.Pending > 0; {
		if d, err = w.listed(ctx, d); err != nil {
			return false, err
		}
		for i := range d.Updates {
			if !visit(&d.Updates[i]) {
				return false, nil
			}
		}
		clear(d.Updates)
	}
	return true, nil
}

// listed is Next with the timeout listStall.
func (w *watch) listed(ctx context.Context, d kv.Delivery) (kv.Delivery, error) {
	patience := listStall + jsclient.KeyWalk(w.info.Subjects)
	ctx, cancel := context.WithTimeoutCause(ctx, patience, fmt.Errorf("no delivery for %v", patience))
	defer cancel()
	d.Updates = d.Updates[:0]
	d, err := w.Next(ctx, d, 1000, 8<<20)
	if err != nil {
		return d, errors.Join(err, context.Cause(ctx))
	}
	return d, nil
}

package runtime

import (
	"context"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/sys/shell"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file refuses a write that goes by what the bucket has, if that has lost the fold's rows. The bucket may lack the
// row or have an older one, and a recovery would keep the result.
//
// A fold takes a moment to notice a loss. Until then, the bucket is asked only if there is a sign of one. For a create,
// package gate finds that sign before the row can be stored. lostorigin.go does the same for the origin of a mirror.

// checkRead checks a read of a key that has found the version last. own is the result of ownRow from before the read.
func (w *writer) checkRead(ctx context.Context, key string, own store.Record, last kv.Version) error {
	err := w.checkNotLost(ctx, func(f *Fold) bool {
		return w.looksLost(key, own, last.Seq()) || (last.Seq() < own.Version.Seq() && isWatchDown(f))
	})
	if err == nil && w.checksOrigin(ctx) && w.looksLost(key, own, last.Seq()) {
		return w.fold().checkOrigin(ctx, own)
	}
	return err
}

// looksLost reports whether it is a sign of a loss that a key's last message has the revision last, or none for 0.
func (w *writer) looksLost(key string, own store.Record, last uint64) bool {
	return last < own.Version.Seq() && (last != 0 || !w.mayHaveExpired(key, own))
}

// mayHaveExpired reports whether a healthy bucket may have removed a row of the fold, without a message.
func (w *writer) mayHaveExpired(key string, own store.Record) bool {
	policy := evictionOf(w.fold())
	if !policy.EvictsOrDid() {
		return false
	}
	if policy.HasKeptRows() && policy.OldEnough(time.Since(time.Unix(0, own.UnixNano))) {
		return true
	}
	ttl, err := store.TTLOf(w.views[w.desc].t.store, key, own.Version.Seq())
	return ttl > 0 || err != nil
}

// lastingRow returns the fold's row if a healthy bucket has a message for its key, and otherwise the zero value.
// A mirror may have a row that its origin has purged, so none of its rows counts; see checkCreatesAtOrigin.
func (w *writer) lastingRow(ctx context.Context, key string) store.Record {
	own := w.ownRow(key)
	if own.Version.IsUnknown() {
		return store.Record{}
	}
	// A store in memory counts too, since the bucket may have evicted its row under a limit that it has yet to see.
	f := w.fold()
	isGuarded := w.session() == nil && f.ownCallOf(ctx) == nil && !f.follower.IsMirror()
	if !isGuarded || w.mayHaveExpired(key, own) {
		return store.Record{}
	}
	return own
}

// checkCreate checks a create. One of a row that the fold lacks needs no request, since many wait during an outage.
func (w *writer) checkCreate(ctx context.Context, key string) error {
	return w.checkNotLost(ctx, func(f *Fold) bool { return isWatchDown(f) && !w.ownRow(key).Version.IsUnknown() })
}

// checkPlanned checks the reads of a plan, which are of the bucket or its origin. cursor is the fold's from before
// those reads.
func (w *writer) checkPlanned(ctx context.Context, p *plan.Plan, cursor uint64) error {
	err := w.checkNotLost(ctx, func(f *Fold) bool {
		looksLost := p.Log.Created.UnixNano() != f.follower.LogCreated() || p.Log.Last < cursor
		return (looksLost && !f.follower.IsMirror()) || isWatchDown(f)
	})
	if err != nil {
		return err
	}
	return w.checkPlannedAtOrigin(ctx, p, cursor)
}

func isWatchDown(f *Fold) bool { return f.follower.Status().WatchErr != nil }

// ownRow returns the fold's record of a key without its value, or the zero value if it has none or can't tell.
func (w *writer) ownRow(key string) (row store.Record) {
	if v := w.views[w.desc]; v != nil && w.fold() != nil {
		row, _ = v.t.header(key)
	}
	return row
}

// refusesWhenLost reports whether the rule of this file applies to a call.
func (w *writer) refusesWhenLost(ctx context.Context) bool {
	// No recovery writes back the rows of a session, or a store in memory, which waits for just such writes.
	f := w.fold()
	if f == nil || w.session() != nil || capability.Of(f.store).InMemory {
		return false
	}
	return f.ownCallOf(ctx) == nil // a hook that fails would keep the fold from switching to the new bucket
}

func (w *writer) checkNotLost(ctx context.Context, isSuspect func(*Fold) bool) error {
	if !w.refusesWhenLost(ctx) {
		return nil
	}

	f := w.fold()
	s, logs := f.follower.Status(), f.logs()
	if s.Err != nil && logs.Bucket != logs.Updates {
		return f.lostBucketError(logs.Rewound)
	}
	if err := w.checkNotParted(ctx); err != nil {
		return err
	}
	if s.Cursor.IsNone() || !isSuspect(f) {
		return nil
	}

	created := f.follower.LogCreated()
	switch info, err := f.follower.Log().Info(ctx); {
	case err != nil: // a write that waited for the bucket could reach a new one
		return bucket.NotWritten(err)
	case info.Created.UnixNano() != created:
		return f.lostBucketError(false)
	case info.Last < s.Cursor.Revision() && !info.Mirror: // only the fold can confirm that the answer is current
		const text = "bucket %q seems to end at revision %d, and this node is at %d; write again in a few seconds"
		return bucket.NotWritten(fmt.Errorf(text, f.bucket, info.Last, s.Cursor.Revision()))
	}
	return nil
}

func (f *Fold) lostBucketError(isRewound bool) error {
	e := &lostBucketError{bucket: f.bucket, dir: f.store.Info().Path, cause: kv.ErrLogReplaced}
	if isRewound {
		e.cause = kv.ErrLogRewound
	}
	return bucket.NotWritten(e)
}

type lostBucketError struct {
	bucket, dir string
	cause       error
}

func (e *lostBucketError) Error() string {
	return fmt.Sprintf("bucket %q: %v: it lacks writes that this node has, and must be recovered", e.bucket, e.cause)
}

func (e *lostBucketError) Unwrap() error { return e.cause }

// Hint returns advice for the operator.
func (e *lostBucketError) Hint() string {
	return "run `fold recover " + shell.Path(e.dir) + "`, and then write again; Put and Delete work meanwhile"
}

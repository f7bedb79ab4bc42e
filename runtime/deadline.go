package runtime

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// This file reads the deadlines of rows. A table that has none pays nothing for that.

// mayHaveTTLs reports whether the store may have the record of a TTL for a row of the table.
func (t *table) mayHaveTTLs() bool {
	if t.hasTTLs.Load() || !t.drops() {
		return t.hasTTLs.Load()
	}
	f := t.feed.fold.Load()
	return f != nil && f.follower.HasTTLs() // an audit may have added some
}

// loadTTLs sets hasTTLs at the start.
func (t *table) loadTTLs(ctx context.Context) error {
	records := store.WithPrefix(store.AppendKey(nil, store.SpaceTTL, t.Schema.Prefix()))
	return store.Each(ctx, t.store, records, func(store.Iterator) (bool, error) {
		t.hasTTLs.Store(true)
		return false, nil
	})
}

// noteTTLs sets hasTTLs before a commit.
func (k *tableSink) noteTTLs(batches []*follower.Batch) {
	for _, b := range batches {
		for i := range b.Updates {
			if u := &b.Updates[i]; u.TTL != 0 && u.Op == kv.OpPut {
				if t := k.table(u.Key); t != nil {
					t.hasTTLs.Store(true)
				}
			}
		}
	}
}

// maxAge returns the age at which the table's rows go, or 0.
func (t *table) maxAge() time.Duration {
	if f := t.feed.fold.Load(); t.drops() && f != nil {
		return f.follower.Retention().MaxAge
	}
	return 0
}

func (t *table) mayExpire() bool { return t.mayHaveTTLs() || t.maxAge() > 0 }

// deadline returns Row.Expires in Unix nanoseconds, or 0.
func (t *table) deadline(writtenAt int64, ttl time.Duration) int64 {
	return protocol.RowDeadline(writtenAt, int64(ttl), int64(t.maxAge()))
}

// loadExpiry sets r.expires for the row that was just read from g. It overwrites r.storeKey.
func (r *reader) loadExpiry(g store.Getter) (err error) {
	r.expires = time.Time{}
	if !r.t.mayExpire() {
		return nil
	}
	if r.storeKey, err = r.t.appendKey(r.storeKey[:0], r.key); err != nil {
		return err
	}
	key, newest := rowcodec.AsString(r.storeKey), store.Record{Version: kv.Revision(r.seq), UnixNano: r.time.UnixNano()}
	if r.stale != nil { // it goes with the rejected value
		if newest, _, err = store.RowHeader(g, key); err != nil {
			return err
		}
	}

	var ttl time.Duration
	if r.t.mayHaveTTLs() {
		ttl, err = store.TTLOf(g, key, newest.Version.Seq())
	}
	if deadline := r.t.deadline(newest.UnixNano, ttl); deadline != 0 {
		r.expires = time.Unix(0, deadline)
	}
	return err
}

// getWholeRow is getRow with the row's deadline.
//
//go:noinline
func (r *reader) getWholeRow(ctx context.Context) (*reader, error) {
	if !r.t.mayExpire() {
		return r.getRow(ctx)
	}
	found := false
	q := query{view: r.view, ctx: ctx, err: ctx.Err()}
	err := q.inSnapshot(func(g store.Getter) (err error) {
		r.t.respellKey(r.key)
		if found, err = r.load(g); !found {
			return err
		}
		return errors.Join(err, r.loadExpiry(g))
	})
	return r.result(ctx, found, err)
}

// withoutExpired leaves out the keys whose rows have expired, unless all have. The fold removes such a row some seconds
// after the bucket, and another may have taken its unique value by then.
func (t *table) withoutExpired(g store.Getter, keys []string) []string {
	f := t.feed.fold.Load()
	if f == nil || !t.mayExpire() {
		return keys
	}
	live := slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return f.served(t, g, key).HasExpired })
	if len(live) == 0 {
		return keys
	}
	return live
}

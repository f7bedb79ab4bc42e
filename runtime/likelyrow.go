package runtime

import (
	"context"
	"time"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/runtime/kv"
)

// This file spares Mutate and GetIn their first request, by giving them the fold's row. The condition of the write
// exposes a stale row, and a lost bucket too. The caller then reads the bucket, where lostbucket.go checks the result.

// readsAfterMiss is how many calls read the bucket after one has got a stale row. A miss costs a refused write, so a
// table that several nodes write at once must make few attempts.
const readsAfterMiss = 64

// leastLifeLeft allows for the error in the fold's estimate of the server's time.
const leastLifeLeft = 5 * time.Second

// likelyRow returns the fold's row if the bucket probably has the same, and has no other value at that revision. A
// caller that finds the row stale calls noteMiss. setsTTL is true if the write replaces the row's deadline.
func (w *writer) likelyRow(ctx context.Context, key string, setsTTL bool) (_ kv.Entry, ok bool) {
	f, v := w.fold(), w.views[w.desc]
	if f == nil || v == nil || w.session() != nil || f.ownCallOf(ctx) != nil {
		return kv.Entry{}, false
	}
	if v.t.readsLeft.Load() > 0 {
		v.t.readsLeft.Add(-1)
		return kv.Entry{}, false
	}
	after, isFresh := f.follower.FreshAfter()
	if !isFresh || hasKeptRows(f) {
		return kv.Entry{}, false
	}
	// A read waits for the end of an election. A write that is sent into one must be safe to send again.
	if nats, ok := w.bucket.(bulk.Bucket); ok && !nats.Bulk().Deduplicates() {
		return kv.Entry{}, false
	}

	s, err := v.t.live()
	if err != nil {
		return kv.Entry{}, false
	}
	row, err := kept.Read(s, key, 0)
	if err != nil || row == nil || row.Revision <= after {
		return kv.Entry{}, false
	}
	// A store lacks the whole TTL that a kept deadline needs. And a server may still have a value that has expired.
	if row.TTL != 0 && (!setsTTL || row.TTL-row.Age(f.follower.ServerTime()) < leastLifeLeft) {
		return kv.Entry{}, false
	}
	return kv.Entry{Update: row.Update()}, true
}

func (w *writer) noteMiss() { w.views[w.desc].t.readsLeft.Store(readsAfterMiss) }

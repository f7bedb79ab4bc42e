package owners

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// lateReplies is a bucket that serves requests at once, and delays the replies to reads and to updates.
type lateReplies struct {
	fullBucket
	reads, updates *atomic.Int64
}

func (l lateReplies) Entry(ctx context.Context, key string) (kv.Entry, error) {
	e, err := l.fullBucket.Entry(ctx, key)
	if late := backoff.Sleep(ctx, time.Duration(l.reads.Load())); late != nil {
		return kv.Entry{}, late
	}
	return e, err
}

func (l lateReplies) Update(ctx context.Context, key string, value []byte, at kv.Version, o kv.PutOptions) (kv.Version, error) {
	v, err := l.fullBucket.Update(ctx, key, value, at, o)
	if late := backoff.Sleep(ctx, time.Duration(l.updates.Load())); late != nil {
		return kv.Version{}, errors.Join(kv.ErrOutcomeUnknown, late)
	}
	return v, err
}

func (l lateReplies) Heartbeats(ctx context.Context, create bool) (kv.Bucket, error) {
	b, err := l.fullBucket.Heartbeats(ctx, create)
	if err != nil {
		return nil, err
	}
	return lateReplies{b.(fullBucket), l.reads, l.updates}, nil
}

func TestHeartbeatsAreStoredWhileRepliesAreLate(t *testing.T) {
	for name, c := range map[string]struct {
		reads, updates time.Duration
		held           bool
	}{
		"late":      {ttl * 4 / 10, ttl * 4 / 10, true},
		"very late": {ttl * 8 / 10, ttl * 8 / 10, false},
		"lost":      {0, time.Hour, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, nodes := fleet(t, 2)
				b := lateReplies{l, new(atomic.Int64), new(atomic.Int64)}
				a := startNode(t, b).own("a", 1, ttl)
				held := a.Context()
				b.reads.Store(int64(c.reads))
				b.updates.Store(int64(c.updates))
				nodes[0].wantRows(10*ttl, 1)
				b.reads.Store(0)
				b.updates.Store(0)
				time.Sleep(ttl)
				a.wantRestores(t, 0)
				testkit.Must(t, a.Context().Err())
				if (held.Err() == nil) != c.held {
					t.Errorf("the cause of the first context: %v", context.Cause(held))
				}
			})
		})
	}
}

// In a re-created bucket, the session's end has the revision of its last heartbeat.
func TestHeartbeatDoesNotReplaceAnEndAtItsRevision(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("tunnels")
		n := startNode(t, l)
		defer n.hold(func(_, key string) bool { return strings.HasPrefix(key, "cleaner.") })()
		a := n.own("a", 1, ttl)
		id, held, beats := a.ID(), a.Context(), heartbeatsOf(t, l)
		last := testkit.Value(beats.Get(t.Context(), "session."+id))
		n.down.Store(true)
		time.Sleep(2 * ttl)
		beats.Recreate()
		for range last.Version.Seq() {
			beats.Set(last.Key, "ended")
		}
		n.down.Store(false)
		testkit.EventuallyWithin(t, ttl, "a new ID", func() bool { return a.ID() != id })
		wantMatch(t, context.Cause(held), runtime.ErrSessionNotHeld)
	})
}

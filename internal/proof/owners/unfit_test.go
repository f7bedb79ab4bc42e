package owners

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// unwatchable is a bucket whose watch can be taken away, while its other requests succeed.
type unwatchable struct {
	fullBucket
	watch   atomic.Pointer[kv.Watch]
	refusal atomic.Pointer[error]
}

func (b *unwatchable) Open(ctx context.Context, req kv.OpenRequest) (kv.Watch, error) {
	if err := b.refusal.Load(); err != nil {
		return nil, *err
	}
	w, err := b.fullBucket.Open(ctx, req)
	b.watch.Store(&w)
	return w, err
}

func TestNodeWithoutAWatchDoesNotLead(t *testing.T) {
	// With an expired cursor the fold goes back and forth between a repair and a wait.
	for how, refusal := range map[string]error{"refused": errDown, "expired": &kv.ExpiredError{First: 100}} {
		eachElection(t, how, func(t *testing.T, l *kvtest.Log, name string) {
			b := &unwatchable{fullBucket: l}
			n := startNode(t, b)
			testkit.Must(t, n.write(nil))
			c := n.contend(name, ttl, nil)
			term := c.wantWin(ttl)
			b.refusal.Store(&refusal)
			testkit.Must(t, (*b.watch.Load()).Close(t.Context()))
			time.Sleep(25 * time.Second)
			testkit.Must(t, context.Cause(term))
			testkit.EventuallyWithin(t, 10*time.Second, "the leader steps down", func() bool { return term.Err() != nil })
			c.wantNoWin(time.Minute)
			b.refusal.Store(nil)
			c.wantWin(5 * time.Minute)
		})
	}
}

// lossyReads is a bucket that loses one read of a key each time that lose is set.
type lossyReads struct {
	fullBucket
	lose *atomic.Bool
}

func (b lossyReads) Entry(ctx context.Context, key string) (kv.Entry, error) {
	if b.lose.Swap(false) {
		return kv.Entry{}, backoff.Sleep(ctx, time.Hour)
	}
	return b.fullBucket.Entry(ctx, key)
}

func (b lossyReads) Heartbeats(ctx context.Context, create bool) (kv.Bucket, error) {
	beats, err := b.fullBucket.Heartbeats(ctx, create)
	if err != nil {
		return nil, err
	}
	return lossyReads{beats.(fullBucket), b.lose}, nil
}

// The links are the slowest that the guide allows.
func TestShortTermOutlastsALostHeartbeat(t *testing.T) {
	for _, ttl := range []time.Duration{time.Second, 2 * time.Second} {
		eachElection(t, ttl.String(), func(t *testing.T, l *kvtest.Log, name string) {
			var lose atomic.Bool
			a, b := startNode(t, lossyReads{l, &lose}), startNode(t, l)
			for _, n := range []*node{a, b} {
				n.before.Store(new(func(_, _ string) { time.Sleep(ttl / 15) }))
			}
			term := a.contend(name, ttl, nil).wantWin(5 * ttl)
			next := b.contend(name, ttl, nil)
			for range 5 {
				lose.Store(true)
				next.wantNoWin(3 * ttl)
				testkit.Must(t, context.Cause(term))
			}
			a.down.Store(true)
			next.wantWin(3 * ttl)
			if term.Err() == nil {
				t.Error("two leaders")
			}
		})
	}
}

// unsettled is a bucket in which no winner can catch up.
type unsettled struct{ fullBucket }

func (unsettled) CheckFence(context.Context) error { return nil }

func (unsettled) SettleFence(ctx context.Context) (kv.Version, error) {
	return kv.Version{}, backoff.Sleep(ctx, time.Hour)
}

// The winners send heartbeats while they try, so the other candidates see a leader.
func TestWinnersThatCannotCatchUpCountAsFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, unsettled{newLog("control")})
		n.contend("", ttl, nil).wantNoWin(110 * time.Second)
		if e := n.Status().Elections[0]; e.WorkFailures != 3 || !strings.Contains(e.WorkError, "catch up") {
			t.Errorf("got %+v, want 3 failures to catch up", e)
		}
	})
}

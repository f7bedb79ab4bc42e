package follower

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// listedLog is a huge log with a hundred nodes, and a consumer for each listing.
type listedLog struct {
	kv.Watcher
	listings atomic.Int32
}

func (l *listedLog) Info(context.Context) (kv.LogInfo, error) {
	return kv.LogInfo{Consumers: 100 + int(l.listings.Load()), Subjects: 1 << 42}, nil
}

func TestAwaitedAuditHoldsBackWhileOthersList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := new(listedLog)
		f := &Follower{ctx: t.Context(), cfg: Config{Watcher: log}}
		info, _ := log.Info(t.Context())
		f.log.latest.Store(&reading{info: info})
		log.listings.Store(maxListings)
		done := make(chan struct{})
		go func() {
			defer close(done)
			f.awaitFewListings(f.ctx)
		}()
		if endsWithin(done, time.Second) {
			t.Fatal("the audit starts although the server is busy")
		}
		log.listings.Add(-1)
		if !endsWithin(done, time.Second) {
			t.Fatal("the audit does not start although a listing has ended")
		}
	})
}

package node

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
)

// One call in slowEvery takes slowCall and then fails, so that keys change while they are worked on and while they wait.
const (
	slowEvery = 200
	slowCall  = 100 * time.Millisecond
)

var errOutside = errors.New("the outside system is busy")

// outside is a system that only Reconcile writes. It has the stamp of each item.
type outside struct {
	mu     sync.Mutex
	stamps map[string]string
	busy   map[string]bool
	calls  int
	// mended stops the failures.
	mended   *atomic.Bool
	overlaps int
}

// reconcile copies the items to the outside system until ctx ends.
func (n *node) reconcile(ctx context.Context) {
	n.outside.mended = &n.quiet
	for again := true; again; again = pause(ctx, time.Second) { // it returns when the node stays unfit
		err := n.edge.Tables.Item.Reconcile(ctx, n.outside.set, fold.Workers(4))
		n.log.Info("life: Reconcile has ended", "err", err)
	}
}

func (o *outside) set(ctx context.Context, k lifev1fold.ItemKey, row *lifev1.Item) error {
	key := k.String()
	fails := o.begin(key)
	if fails {
		pause(ctx, slowCall)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.busy, key)
	switch {
	case fails:
		return errOutside
	case row == nil:
		delete(o.stamps, key)
	default:
		o.stamps[key] = row.GetStamp()
	}
	return nil
}

// begin marks key as busy, and reports whether this call is to fail.
func (o *outside) begin(key string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.calls == 0 {
		o.stamps, o.busy = map[string]string{}, map[string]bool{}
	}
	if o.busy[key] {
		o.overlaps++
	}
	o.busy[key] = true
	o.calls++
	return o.calls%slowEvery == 0 && !o.mended.Load()
}

func (o *outside) state() (stamps map[string]string, overlaps int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.stamps), o.overlaps
}

func stampOf(row *lifev1.Item) (string, error) { return row.GetStamp(), nil }

// derived returns the stamp of each item according to the derived value.
func (n *node) derived() map[string]string {
	stamps := map[string]string{}
	for key, stamp := range n.stamps.All() {
		stamps[key.String()] = stamp
	}
	return stamps
}

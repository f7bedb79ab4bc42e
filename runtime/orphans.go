package runtime

import (
	"context"
	"sync/atomic"

	"github.com/typedfold/fold/runtime/store"
)

// inSweep is the key of an *atomic.Bool in the context of a function of AfterFirstPass. It is true until the function
// returns, since work that the function has started may keep the context, and check credentials with it.
type inSweep struct{}

func beginSweep(ctx context.Context) (_ context.Context, end func()) {
	running := new(atomic.Bool)
	running.Store(true)
	return context.WithValue(ctx, inSweep{}, running), func() { running.Store(false) }
}

func isSweeping(ctx context.Context) bool {
	running, _ := ctx.Value(inSweep{}).(*atomic.Bool)
	return running != nil && running.Load()
}

// mayExist reports whether the bucket may have a row at r.key, even one that the node does not serve. It releases r.
//
//go:noinline
func (r *reader) mayExist() (bool, error) {
	defer r.release()
	r.t.respellKey(r.key)
	key, err := r.t.keyText(r.key)
	if err != nil {
		return false, err
	}
	g, err := r.getter()
	if err != nil {
		return false, err
	}
	if f := r.t.feed.fold.Load(); f != nil && !f.o.Scope.Contains(key) {
		return true, nil
	}
	_, found, err := store.RowHeader(g, key)
	return found, err
}

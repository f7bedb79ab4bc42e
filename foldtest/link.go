package foldtest

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/natskv"
)

// connectWait is how long a request waits for a link that is cut, as in natskv.
const connectWait = time.Second

var errCutOff = fmt.Errorf("foldtest: the node is cut off or has crashed: %w", natskv.ErrNotConnected)

// link is the network between one process and its buckets.
type link struct {
	mu        sync.Mutex
	cut, dead bool
	changed   chan struct{} // closed and replaced when one of them changes
	watches   map[*linkedWatch]bool
}

func newLink() *link {
	return &link{changed: make(chan struct{}), watches: map[*linkedWatch]bool{}}
}

// carryBuckets is the option that puts the link before the buckets of the earlier options.
func (l *link) carryBuckets(c *fold.Config) {
	direct := c.Buckets
	c.Buckets = func(name string, cfg fold.BucketConfig, create bool) (kv.Bucket, error) {
		return l.carry(direct(name, cfg, create))
	}
}

// carry puts the link before a bucket, unless opening it has failed with err.
func (l *link) carry(b kv.Bucket, err error) (kv.Bucket, error) {
	if err != nil {
		return nil, err
	}
	log, ok := b.(*kvtest.Log)
	if !ok {
		return nil, fmt.Errorf("foldtest.Start needs a bucket of foldtest.Shared or a *kvtest.Log, got a %T", b)
	}
	return &linkedBucket{log: log, link: l}, nil
}

func (l *link) setCut(cut bool) { l.change(func() { l.cut = cut }) }

// kill makes all further requests fail at once.
func (l *link) kill() { l.change(func() { l.dead = true }) }

func (l *link) change(set func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	set()
	close(l.changed)
	l.changed = make(chan struct{})
	if l.cut || l.dead {
		for w := range l.watches {
			_ = w.Watch.Close(context.Background()) // its Next returns kv.ErrWatchLost
		}
		clear(l.watches)
	}
}

func (l *link) isCut() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.cut
}

// await returns nil once a request can be sent.
func (l *link) await(ctx context.Context) error {
	for giveUp := time.After(connectWait); ; {
		l.mu.Lock()
		cut, dead, changed := l.cut, l.dead, l.changed
		l.mu.Unlock()
		switch {
		case dead:
			return errCutOff
		case !cut:
			return nil
		}
		select {
		case <-changed:
		case <-giveUp:
			return errCutOff
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", errCutOff, ctx.Err())
		}
	}
}

// linkedWatch is a watch that ends when its link is cut.
type linkedWatch struct {
	kv.Watch
	kv.Lookahead
	link *link
}

// track makes a watch of a *kvtest.Log depend on the link.
func (l *link) track(ctx context.Context, w kv.Watch) (kv.Watch, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cut || l.dead {
		_ = w.Close(ctx) // it can't fail
		return nil, errCutOff
	}
	linked := &linkedWatch{Watch: w, Lookahead: w.(kv.Lookahead), link: l}
	l.watches[linked] = true
	return linked, nil
}

func (w *linkedWatch) Close(ctx context.Context) error {
	w.link.mu.Lock()
	defer w.link.mu.Unlock()
	delete(w.link.watches, w)
	return w.Watch.Close(ctx)
}

package fleet

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// This file makes the reads of a node's first heartbeat early, and together. That only saves round trips: the heartbeat
// repeats whatever has failed, and reports it.

const (
	// aheadTimeout bounds those reads.
	aheadTimeout = time.Second
	// aheadLife is how long the roster's state from them may stand in for the read that precedes a write.
	aheadLife = 500 * time.Millisecond
)

// lookAhead is what a node has read for its first heartbeat.
type lookAhead struct {
	done bool
	// roster is the state that the next write may use, and readAt when that was read.
	roster *jetstream.StreamInfo
	readAt time.Time
	// nameFree is true if the node's name had no entry, until the node has tried to write one.
	nameFree bool
}

// PrepareJoin makes the reads of [Join] in the background, while a fold loads. join does the rest. Until then the node
// has no entry and answers no question, so no wait includes it. It is for the module's root package.
func PrepareJoin(js jetstream.JetStream, bucket string, f *runtime.Fold, m Member) (join func(context.Context) error) {
	n, err := newNode(js, bucket, f, m)
	if err != nil {
		return func(context.Context) error { return err }
	}
	prepared := make(chan struct{})
	var settled sync.Once // by join, or by the fold's Close if that comes first
	stop := core.Tasks(f).Add(task.Task{
		Name: "prepare to join",
		Do: func(ctx context.Context) (task.Next, error) {
			defer close(prepared)
			n.prepare(ctx)
			return task.Next{Done: true}, nil
		},
		Finish: func() { settled.Do(n.stopListening) },
	})
	return func(ctx context.Context) error {
		select {
		case <-prepared:
		case <-f.Done():
		case <-ctx.Done():
		}
		settled.Do(func() {})
		stop()
		return n.join(ctx)
	}
}

// prepare does what the first heartbeat would, up to its write.
func (n *node) prepare(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, aheadTimeout)
	defer cancel()
	if natsdial.Status(n.js.Conn()) != nats.CONNECTED || n.locate(ctx) != nil {
		return
	}
	n.origin.offer(n.responder)
	subscribed := n.subscribe(ctx)
	if info, err := n.findRosterAndName(ctx); err == nil {
		n.ahead.done, n.ahead.roster, n.ahead.readAt = true, info, time.Now()
	}
	if subscribed() != nil {
		n.unsubscribe()
	}
}

// findRosterToWrite is findRoster, with the shortcuts of a first heartbeat.
func (n *node) findRosterToWrite(ctx context.Context) (*jetstream.StreamInfo, error) {
	before := n.ahead
	n.ahead.done, n.ahead.roster = true, nil
	switch {
	case !before.done:
		return n.findRosterAndName(ctx)
	case before.roster != nil && time.Since(before.readAt) < aheadLife:
		return before.roster, nil
	}
	return n.findRoster(ctx)
}

// findRosterAndName is findRoster. In the same round trip it opens the roster, and asks whether the name is free.
func (n *node) findRosterAndName(ctx context.Context) (*jetstream.StreamInfo, error) {
	var opened *natskv.Bucket
	var free bool
	var others sync.WaitGroup
	r, name := n.roster, n.self.Name
	ahead, cancel := context.WithTimeout(ctx, aheadTimeout)
	defer cancel()
	others.Go(func() { opened, _ = natskv.Bind(ahead, r.js, r.Name(), rosterConfig) })
	others.Go(func() { free = r.lacks(ahead, name) })
	info, err := n.findRoster(ctx)
	others.Wait()
	if err == nil { // otherwise the bucket may be a user's
		r.Bucket, n.ahead.nameFree = cmp.Or(opened, r.Bucket), free
	}
	return info, err
}

package sessions

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	// fenceTime and leaseTime are about how long a claim takes. Woken candidates start that far apart on average.
	fenceTime, leaseTime = 25 * time.Millisecond, 2 * time.Millisecond
	// recountEvery is how often a waker counts its rivals.
	recountEvery = time.Minute
)

// waker watches an election's key, and wakes a candidate when the leader resigns. The candidate also polls, so a failure costs only time.
type waker struct {
	beats     heartbeats
	prefix    string // of the key
	claimTime time.Duration
	maxRivals int // 0 means no limit
	woken     chan struct{}
}

// start returns the channel of the signals. Its first call starts a watch, which lasts until ctx ends.
func (w *waker) start(ctx context.Context) <-chan struct{} {
	if w.woken == nil {
		w.woken = make(chan struct{}, 1)
		go w.run(ctx)
	}
	return w.woken
}

func (w *waker) run(ctx context.Context) {
	for failures := 0; ctx.Err() == nil; failures++ {
		began := time.Now()
		if denied(w.beats.do(ctx, func(b kv.Bucket) error { return w.watch(ctx, b) })) {
			return // the server logs each denial
		}
		if time.Since(began) > time.Minute {
			failures = 0
		}
		elect.Sleep(ctx, backoff.Double(time.Second, failures, time.Minute))
	}
}

func (w *waker) watch(ctx context.Context, b kv.Bucket) error {
	scope, err := kv.Prefixes(w.prefix)
	if err != nil {
		return err
	}
	watch, err := b.Open(ctx, kv.OpenRequest{Scope: scope, OnGap: kv.GapIgnored})
	if err != nil {
		return err
	}
	defer closeWatch(ctx, watch)
	var rivals int // at most; the watches of other elections count too
	var counted time.Time
	for {
		if time.Since(counted) >= recountEvery {
			info, err := b.Info(ctx)
			if err != nil {
				return err
			}
			rivals, counted = max(info.Consumers-1, 0), time.Now()
			rivals = min(rivals, cmp.Or(w.maxRivals, rivals))
		}
		d, err := watch.Next(ctx, kv.Delivery{}, deliveryUpdates, deliveryBytes)
		if err != nil {
			return err
		}
		if n := len(d.Updates); n > 0 && strings.HasSuffix(string(d.Updates[n-1].Value), ended) {
			time.AfterFunc(jitter.Below(w.claimTime*time.Duration(rivals)+1), func() { signal(w.woken) })
		}
	}
}

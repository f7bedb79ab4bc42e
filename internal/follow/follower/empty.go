package follower

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/follow/badrow"
	"github.com/typedfold/fold/internal/follow/start"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// A follower that starts empty is still in its first load: it is neither hydrated nor resumed, so all that waits for
// a first load goes on waiting. Only Open returns early.

// probeEvery is the pause between the requests with which a first load without a watch looks for its server.
const probeEvery = 250 * time.Millisecond

// backlogPatience is how long the backlog that an opening watch has asked for may hold up the server's replies.
const backlogPatience = 30 * time.Second

// lastProbeLead is how long before its deadline a first load asks whether the server still answers.
const lastProbeLead = time.Second

// LoadOrStartEmpty is like WaitHydrated, but sets Status.EmptySince and returns nil if the server has not answered for
// start.OutageLimit, or has not when the deadline of ctx passes. It fails if the server refuses the node.
func (f *Follower) LoadOrStartEmpty(ctx context.Context) error {
	waiting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	probed := make(chan error, 1)
	go func() {
		outage, refusal := f.awaitOutage(waiting)
		probed <- outage
		cancel(refusal)
	}()
	lastProbed := make(chan error, 1)
	go func() { lastProbed <- f.probeBeforeDeadline(waiting) }()
	err := f.WaitHydrated(waiting)
	cancel(nil)
	outage := cmp.Or(<-probed, <-lastProbed)
	switch cause := context.Cause(waiting); {
	case err == nil || err != waiting.Err():
		return err
	case isRefusal(cause):
		return cause
	case outage == nil || errors.Is(ctx.Err(), context.Canceled):
		return err
	case isAccountFault(outage):
		return outage
	}
	f.published.mu.Lock()
	f.published.emptySince = time.Now()
	f.published.mu.Unlock()
	what := "empty tables, which are loaded"
	if !f.Status().Cursor.IsNone() {
		what = "only a part of the rows; the others are loaded"
	}
	f.cfg.Logger.Warn("fold: starting with "+what+" once NATS is back", "why", outage)
	return nil
}

// isAccountFault reports whether NATS has answered that the account has no JetStream, or may have no more consumers.
// Unlike a refusal, that counts only at the end of the wait, since a server that shuts down briefly gives the first
// answer too. It compares texts because the runtime does not import the adapter.
func isAccountFault(err error) bool {
	text := err.Error()
	return strings.Contains(text, "JetStream not enabled for account") ||
		strings.Contains(text, "maximum consumers limit reached")
}

// expectBacklog notes that rows are on their way, although no watch is open yet.
func (f *Follower) expectBacklog() { f.backlogDue.Store(new(time.Now().Add(backlogPatience))) }

// receiving reports whether the server is sending the rows. On a slow link, a probe would time out behind them.
func (f *Follower) receiving() bool {
	if due := f.backlogDue.Load(); due != nil && time.Now().Before(*due) {
		return true
	}
	return f.Status().watch != nil
}

// awaitOutage returns once the server has not answered for start.OutageLimit, or refuses the node, or ctx ends. outage
// is nil if the server has answered the last request.
func (f *Follower) awaitOutage(ctx context.Context) (outage, refusal error) {
	outage = errors.New("NATS has not answered yet")
	// The pause comes first, so that an ordinary start makes no request.
	for answered := time.Now(); backoff.Sleep(ctx, probeEvery) == nil; {
		err := f.probe(ctx)
		switch {
		case ctx.Err() != nil:
		case isRefusal(err):
			return nil, err
		case err == nil, errors.Is(err, kv.ErrBucketNotFound): // the watch creates the bucket, or reports it
			outage, answered = nil, time.Now()
		case time.Since(answered) >= start.OutageLimit:
			return err, nil
		default:
			outage = err
		}
	}
	if f.receiving() {
		return nil, nil
	}
	return outage, nil
}

// probeBeforeDeadline returns an error if the server neither answers nor sends a row in the last moments of ctx. Unlike
// awaitOutage, it does not trust an open watch, which outlasts a hang for many seconds.
func (f *Follower) probeBeforeDeadline(ctx context.Context) error {
	deadline, ok := ctx.Deadline()
	left := time.Until(deadline)
	if !ok || backoff.Sleep(ctx, left-min(lastProbeLead, left/2)) != nil {
		return nil
	}

	before := f.lastReceived()
	err := badrow.AnswersWithin(ctx, f.cfg.Watcher, start.OutageLimit)
	hasAnswered := err == nil || isRefusal(err) || errors.Is(err, kv.ErrBucketNotFound)
	if hasAnswered || f.lastReceived() > before {
		return nil
	}
	return fmt.Errorf("NATS has stopped answering: %w", err)
}

// lastReceived returns the revision of the last update that the watch has delivered, or 0.
func (f *Follower) lastReceived() uint64 {
	if s := f.Status(); s.whole != nil {
		return s.whole.Received()
	}
	return 0
}

// probe returns why the first load can't go on, or nil.
func (f *Follower) probe(ctx context.Context) error {
	if f.receiving() {
		return nil
	}
	err := badrow.AnswersWithin(ctx, f.cfg.Watcher, start.OutageLimit)
	switch {
	case f.receiving():
		return nil
	case err == nil && f.Status().Failures == 0:
		// A cluster without a quorum still describes a bucket that has one replica, but creates no consumer.
		return f.trouble()
	}
	return err
}

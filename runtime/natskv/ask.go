package natskv

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/runtime/protocol"
)

const (
	// askEvery is the time between copies of an unanswered request. A request sent during an election is never answered.
	askEvery = 2 * time.Second
	// askSoon is the pause after an answer that says there is no leader.
	askSoon = 250 * time.Millisecond
	// leaderWait is how long a bucket's leader may be unreachable before a watch is down and another server is tried.
	leaderWait = 4 * time.Second
	// maxPatience caps the waits that double after each failure.
	maxPatience = time.Minute

	codeClusterUnavailable = 10008
)

var errNoQuorum = errors.New("the bucket has no leader that is in contact with a majority of its replicas")

// askAgain calls try, and again at each interval, until a call returns a result or ctx ends. Earlier calls keep waiting,
// so a slow answer is not lost. All calls have returned when askAgain does.
func askAgain[T any](ctx context.Context, every time.Duration, try func(context.Context) (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan result)
	call := func() {
		value, err := try(ctx)
		select {
		case results <- result{value, err}:
		case <-ctx.Done():
		}
	}
	calls.Go(call)
	next := time.NewTimer(every)
	defer next.Stop()
	last := result{err: errors.New("no answer from JetStream")}
	for {
		select {
		case <-next.C:
			calls.Go(call)
			next.Reset(every)
		case last = <-results:
			if !errors.Is(last.err, errNoQuorum) && apiCode(last.err) != codeClusterUnavailable {
				return last.value, last.err
			}
			next.Reset(askSoon)
		case <-ctx.Done():
			return last.value, fmt.Errorf("%w: %w", last.err, ctx.Err())
		}
	}
}

// fromLeader reports whether an answer comes from a leader that can still commit.
func fromLeader(info *jetstream.StreamInfo) bool {
	if info.Config.Replicas <= 1 || info.Cluster == nil {
		return true
	}
	var silences []int64
	for _, r := range info.Cluster.Replicas {
		silences = append(silences, r.Active.Nanoseconds())
	}
	return protocol.LeaderInContact(info.Cluster.Leader != "", silences)
}

// onStall calls f every d until stop is called. It skips a call while the connection is congested, that is, while
// data arrives and a ping gets no answer: the awaited reply may be queued behind that data.
func (a api) onStall(d time.Duration, f func()) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	t := time.AfterFunc(d/2, func() {
		for {
			received := a.nc.Stats().InBytes
			ping, done := context.WithTimeout(ctx, d/2)
			err := a.nc.FlushWithContext(ping)
			<-ping.Done()
			done()
			if ctx.Err() != nil {
				return
			}
			if err == nil || a.nc.Stats().InBytes == received {
				f()
			}
			if pause(ctx, d/2) != nil {
				return
			}
		}
	})
	return func() {
		t.Stop()
		cancel()
	}
}

// reach records how a bucket's servers have answered lately.
type reach struct {
	stalls atomic.Int32 // consumers given up since one last answered

	mu         sync.Mutex
	replicated bool
	moves      int // forced reconnects since the leader last answered
	movedAt    time.Time
}

func (r *reach) note(info *jetstream.StreamInfo) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.replicated = info.Config.Replicas > 1
	if fromLeader(info) {
		r.moves = 0
	}
}

// tryAnotherServer reconnects if the bucket is replicated and the connection knows other servers. A server that is cut
// off from its cluster keeps its clients, so nothing else would move them. Repeated moves back off to one a minute.
func (a api) tryAnotherServer() {
	r := a.reach
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.replicated || !a.nc.Opts.AllowReconnect || !a.nc.IsConnected() || len(a.nc.Servers()) < 2 {
		return
	}
	if time.Since(r.movedAt) < doubled(time.Second, r.moves) {
		return
	}
	r.moves, r.movedAt = r.moves+1, time.Now()
	_ = a.nc.ForceReconnect() // fails only on a closed connection
}

func (r *reach) isReplicated() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.replicated
}

func (r *reach) movedSince(t time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.movedAt.After(t)
}

// doubled returns d doubled n times, up to maxPatience.
func doubled(d time.Duration, n int) time.Duration { return min(d<<min(n, 8), maxPatience) }

package jsclient

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/protocol"
)

const (
	// ResendEvery sets the retry interval for unanswered requests. Retries are needed because the server drops
	// requests during an election.
	ResendEvery = 2 * time.Second
	// NoLeaderPause is the pause after an answer that says there is no leader.
	NoLeaderPause = 250 * time.Millisecond
	// LeaderWait is how long one look for a bucket's leader may take.
	LeaderWait = 4 * time.Second
	// stallWait is when a request for the leader counts as stalled. After moveWait, another server is tried. That is
	// after the longest ordinary election, and before a watch gives up at bucket.ElectionWait.
	stallWait, moveWait = 3500 * time.Millisecond, 10 * time.Second
	// MaxBackoff caps the waits that double after each failure.
	MaxBackoff = time.Minute

	codeClusterUnavailable = 10008
)

var ErrNoAnswer = errors.New("no answer from JetStream")

var errNoQuorum = errors.New("the bucket has no stream leader in contact with a majority of its replicas")

// leastOverdue is the shortest time after which a write's reply is overdue. A slow link gets up to ResendEvery.
const leastOverdue = 500 * time.Millisecond

// Resend calls try, and again at each interval, until a call returns a result or ctx ends. Earlier calls keep waiting,
// so a slow answer is not lost, and no copy is sent while the link is congested.
// All calls have returned when Resend does.
func Resend[T any](ctx context.Context, a API, every time.Duration, try func(context.Context) (T, error)) (T, error) {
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
	last := result{err: ErrNoAnswer}
	for {
		select {
		case <-next.C:
			calls.Go(func() {
				if a.IsUrgent(ctx) || a.pingWithin(ctx, ResendEvery/2) {
					call()
				}
			})
			next.Reset(every)
		case last = <-results:
			if !errors.Is(last.err, errNoQuorum) && Code(last.err) != codeClusterUnavailable {
				return last.value, a.WithDialFailure(last.err)
			}
			next.Reset(NoLeaderPause)
		case <-ctx.Done():
			return last.value, a.WithDialFailure(fmt.Errorf("%w: %w", last.err, ctx.Err()))
		}
	}
}

// WithDialFailure adds to a timeout why the connection is down, if it is.
func (a API) WithDialFailure(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		if why := natsdial.Failure(a.Conn); why != nil {
			return fmt.Errorf("%w: %v", err, why)
		}
	}
	return err
}

// fromLeader reports whether an answer comes from a leader that can still commit.
func fromLeader(info *jetstream.StreamInfo) bool {
	if info.Config.Replicas <= 1 || info.Cluster == nil {
		return true
	}
	return protocol.LeaderInContact(info.Cluster.Leader != "", silencesOf(info))
}

// UnanimousLeader is LeaderOf if the leader is in contact with all replicas, and otherwise "".
func UnanimousLeader(info *jetstream.StreamInfo) string {
	if info.Cluster == nil || len(info.Cluster.Replicas) == 0 || len(info.Cluster.Replicas) < info.Config.Replicas-1 {
		return ""
	}
	if slices.Max(silencesOf(info)) > protocol.LeaderLease {
		return ""
	}
	return LeaderOf(info)
}

// reportOf returns what a stream's info says about other leaders. Only a server that leaves a lost race no other proof
// is trusted to step down in time, since a server that was frozen does not.
func reportOf(info *jetstream.StreamInfo) bucket.Report {
	c := info.Cluster
	if c == nil || len(c.Replicas) == 0 || len(c.Replicas) < info.Config.Replicas-1 || !fromLeader(info) {
		return bucket.Report{}
	}
	r := bucket.Report{
		Leader: LeaderOf(info), Last: info.State.LastSeq, TrustsClock: !ServerDeduplicates(&info.Config),
		AllFollowOrStopped: true, LongSilent: true,
	}
	for i, silence := range silencesOf(info) {
		// A replica is offline once it has announced its shutdown, but also if the leader has never met it.
		peer := c.Replicas[i]
		if hasStopped := peer.Offline && peer.Active > 0; !hasStopped && silence > protocol.LeaderLease {
			r.AllFollowOrStopped, r.LongSilent = false, r.LongSilent && peer.Active > bucket.StepDown
		}
	}
	return r
}

// hasUnclearReplica reports whether a replica shows no time since its last contact, and is not current. Either the
// leader has never heard from it, or it lags and has answered while the info was put together.
func hasUnclearReplica(info *jetstream.StreamInfo) bool {
	isUnclear := func(r *jetstream.PeerInfo) bool { return r.Active == 0 && !r.Current && !r.Offline }
	return info != nil && info.Cluster != nil && slices.ContainsFunc(info.Cluster.Replicas, isUnclear)
}

// silencesOf returns the nanoseconds since the leader has heard from each other replica.
func silencesOf(info *jetstream.StreamInfo) (silences []int64) {
	for _, r := range info.Cluster.Replicas {
		silence := r.Active.Nanoseconds()
		if silence == 0 && !r.Current { // never in contact
			silence = math.MaxInt64
		}
		silences = append(silences, silence)
	}
	return silences
}

// pingWithin reports whether the server answers a ping within d. If it does not, an awaited reply may be queued behind
// other data on a slow link.
func (a API) pingWithin(ctx context.Context, d time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	return a.Conn.FlushWithContext(ctx) == nil
}

// OnStall calls f every d until stop is called, except while the link itself is slow or down.
func (a API) OnStall(d time.Duration, f func()) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	t := time.AfterFunc(d/2, func() {
		for {
			due := time.Now().Add(d / 2)
			linkIsClear := a.pingWithin(ctx, d/2)
			_ = backoff.Sleep(ctx, time.Until(due))
			if linkIsClear && ctx.Err() == nil {
				f()
			}
			if backoff.Sleep(ctx, d/2) != nil {
				return
			}
		}
	})
	return func() {
		t.Stop()
		cancel()
	}
}

// Reach records how a bucket's servers have answered lately.
type Reach struct {
	// Stalls counts the consumers that were abandoned since one last answered. It counts them by scope, since a narrow
	// scope has more to skip.
	Stalls sync.Map

	Imports Imports

	// Stored holds the highest known revision. Acked holds the revision of the latest acknowledged write.
	Stored, Acked atomic.Uint64
	// Leaderless is when the bucket last seemed to have no leader. It is nil once one has answered.
	Leaderless atomic.Pointer[time.Time]

	mu         sync.Mutex
	replicated bool
	cutOff     bool // the server reported no contact with its cluster's leader
	moves      int  // forced reconnects since the leader last answered
	movedAt    time.Time
	stalled    bucket.Span   // the stalled requests since then
	roundTrip  time.Duration // of its last answer
	unanimous  bucket.Unanimity
	leading    bucket.Tenure
	info       *jetstream.StreamInfo // the leader's last one, without its subjects
}

func (r *Reach) note(info *jetstream.StreamInfo, during bucket.Span) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.replicated = info.Config.Replicas > 1
	r.unanimous = r.unanimous.After(UnanimousLeader(info), during)
	r.leading = r.leading.After(reportOf(info), during.Ended)
	if fromLeader(info) {
		r.Leaderless.Store(nil)
		r.moves, r.cutOff, r.stalled, r.roundTrip = 0, false, bucket.Span{}, during.Ended.Sub(during.Began)
		r.info = new(*info)
		r.info.State.Subjects = nil
	}
}

func (r *Reach) NoteStored(revision uint64) {
	for known := r.Stored.Load(); known < revision && !r.Stored.CompareAndSwap(known, revision); {
		known = r.Stored.Load()
	}
}

func (r *Reach) NoteAck(revision uint64) {
	r.NoteStored(revision)
	r.Acked.Store(revision)
	r.Leaderless.Store(nil)
}

// NoteLeaderless makes writes wait until the leader has answered.
func (r *Reach) NoteLeaderless() {
	if r.IsReplicated() {
		r.Leaderless.Store(new(time.Now()))
	}
}

// ReplyPatience returns the time after which the reply to a write is overdue.
func (r *Reach) ReplyPatience() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return min(max(leastOverdue, 4*r.roundTrip), ResendEvery)
}

// LastInfo returns the stream's latest info, or nil.
func (r *Reach) LastInfo() *jetstream.StreamInfo {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.info
}

func (r *Reach) NoteCommit(revision uint64, sent time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.leading = r.leading.AfterCommit(revision, sent)
}

func (r *Reach) Tenure() bucket.Tenure {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.leading
}

// MayHaveTwoLeaders reports whether a replica was silent at the last report.
func (r *Reach) MayHaveTwoLeaders() bool { return r.IsReplicated() && !r.Unanimity().Holds() }

func (r *Reach) Unanimity() bucket.Unanimity {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.unanimous
}

func (r *Reach) noteCutOff() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cutOff = true
}

func (r *Reach) IsReplicated() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.replicated
}

func (r *Reach) movedSince(t time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.movedAt.After(t)
}

// LeaderOf identifies the stream's leader and, from nats-server 2.12 on, its term. It is "" for none.
func LeaderOf(info *jetstream.StreamInfo) string {
	if c := info.Cluster; c != nil && c.Leader != "" {
		return fmt.Sprint(c.Leader, " ", c.LeaderSince)
	}
	return ""
}

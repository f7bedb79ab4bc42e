// Package elect elects the writer of a bucket or a stream.
//
// The fence is the election's only state: to win is to replace the fence that one has read, conditionally. Heartbeats only
// keep candidates from trying, so losing them, or any clock being wrong, costs a term and never admits an old leader's write.
//
// An election without a fence runs the same loop on a lease; see [LeaseLasts].
package elect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/runtime/protocol"
)

// Seen is the state of an election. It may be stale.
type Seen struct {
	// Token is the installed token. Fence is the number of the fence that installed it, or 0 if there never was one.
	Token string
	Fence uint64
	// Beat changes with each heartbeat. Resigned is true if the last one was that of Token's resignation.
	Beat     uint64
	Resigned bool
}

// Target is a bucket or a stream. Its methods are not called concurrently.
type Target interface {
	Read(ctx context.Context) (Seen, error)
	// Claim installs token if protocol.TermInstalls allows it. It is no error if it does not.
	Claim(ctx context.Context, token string, after uint64) error
	Beat(ctx context.Context, token string, resign bool) error
	// Retries is called with each error of a candidate, and reports whether to try again.
	Retries(err error) bool
}

// These divide the TTL.
const (
	suspectsPerTTL = 3
	beatsPerTTL    = 4
	readsPerTTL    = 8
)

// claimTTLs is for how many TTLs a candidate remembers a claim.
const claimTTLs = 4

// resignTimeout bounds the wait for a resignation. Without one the next leader waits for the TTL.
const resignTimeout = time.Second

// holdToken suspends the election while it is installed.
const holdToken = "hold"

// ErrLed ends a campaign with Options.Try that has found a leader.
var ErrLed = errors.New("another process leads")

// Options adapt a campaign. Each may be left out.
type Options struct {
	// Lease means that the target has no fence. Its Beat follows LeaseRenews, and returns ErrReplaced if that refuses.
	Lease bool
	// Lingers keeps the heartbeats going after the campaign's context has ended, until Resign or Abandon.
	Lingers bool
	// Try ends the campaign at the first error, and with ErrLed instead of waiting for a leader.
	Try bool
	// Resigned is the token of this candidate's last term, whose work is over. An outage may have lost that resignation.
	Resigned string
	// Ready reports whether the candidate may claim. It returns false only after it has waited for patience.
	Ready func(ctx context.Context, patience time.Duration) (bool, error)
	// Wake is called before each pause. A signal on its channel ends the pause.
	Wake func() <-chan struct{}
	// Saw gets the result of each read of a candidate: whether there is a leader, its heartbeat and its TTL.
	Saw func(led bool, beat uint64, ttl time.Duration)
}

// Campaign blocks until this process leads, ctx ends, or the target returns a permanent error. The term ends with ctx too.
func Campaign(ctx context.Context, target Target, ttl time.Duration) (*Term, error) {
	return Options{}.Campaign(ctx, target, ttl)
}

// Campaign is the function Campaign with these options.
func (o Options) Campaign(ctx context.Context, target Target, ttl time.Duration) (*Term, error) {
	if err := Tokens.Check(ttl); err != nil {
		return nil, err
	}
	c := &candidate{Options: o, target: target, ttl: ttl, sent: map[string]time.Time{}}
	var failure error
	for ctx.Err() == nil {
		step, err := c.step(ctx)
		switch {
		case err == nil && step == protocol.TermLeads:
			return c.begin(ctx), nil
		case o.Try && (err != nil || step == protocol.TermWaits):
			c.withdraw(ctx)
			return nil, cmp.Or(err, ErrLed)
		case o.Try:
			continue
		case err != nil && !target.Retries(err):
			return nil, err
		case ctx.Err() == nil:
			failure = err
		}
		if err != nil || step != protocol.TermClaims || c.repeated {
			c.pause(ctx)
		}
	}
	c.withdraw(ctx)
	if failure != nil {
		return nil, fmt.Errorf("%w; the last attempt failed: %v", context.Cause(ctx), failure)
	}
	return nil, context.Cause(ctx)
}

type candidate struct {
	Options
	target  Target
	ttl     time.Duration
	sent    map[string]time.Time // the tokens of its claims, and when they were sent
	seen    Seen
	seenAt  time.Time
	silence protocol.Silence
	// claimed is set once the fence in seen has been claimed, and repeated if that happened more than once.
	claimed, repeated bool
}

// leaderTTL returns the installed token's TTL. A token that was installed by hand gets the candidate's.
func (c *candidate) leaderTTL() time.Duration {
	if ttl, ok := Tokens.TTL(c.seen.Token); ok {
		return ttl
	}
	return c.ttl
}

// readEvery returns the interval of the candidate's reads.
func (c *candidate) readEvery() time.Duration { return min(c.ttl, c.leaderTTL()) / readsPerTTL }

// pause waits until the next read is due, which is at the latest when the leader's TTL runs out.
func (c *candidate) pause(ctx context.Context) {
	wait := pace.Jitter(c.readEvery())
	if left := c.leaderTTL() - time.Duration(c.silence.For); left > 0 {
		wait = min(wait, left)
	}
	var woken <-chan struct{}
	if c.Wake != nil && c.silence.Counting { // otherwise the last read failed
		woken = c.Wake()
	}
	select {
	case <-time.After(wait):
	case <-woken:
	case <-ctx.Done():
	}
}

// step reads the fence, and claims it if that is due.
func (c *candidate) step(ctx context.Context) (protocol.TermStep, error) {
	ctx, cancel := context.WithTimeout(ctx, c.ttl)
	defer cancel()
	seen, err := c.target.Read(ctx)
	if err != nil {
		c.silence = protocol.Silence{}
		return protocol.TermWaits, err
	}
	step := c.plan(seen)
	if step != protocol.TermClaims {
		return step, nil
	}
	if c.Ready != nil {
		if ready, err := c.Ready(ctx, c.readEvery()); !ready {
			return step, err
		}
	}
	// Claims can fail for days. If one is stored after it was forgotten, it is replaced like the token of a dead leader.
	maps.DeleteFunc(c.sent, func(_ string, at time.Time) bool { return time.Since(at) > claimTTLs*c.ttl })
	token := Tokens.New(c.ttl)
	c.sent[token], c.claimed, c.repeated = time.Now(), true, c.claimed
	return step, c.claim(ctx, token, seen.Fence)
}

// claim awaits the reply for a while after ctx has ended. Otherwise withdraw could read before the claim is stored, and
// leave a leader that nobody is.
func (c *candidate) claim(ctx context.Context, token string, after uint64) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	sending, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.ttl)
	defer cancel()
	stop := context.AfterFunc(ctx, func() {
		Sleep(sending, resignTimeout)
		cancel()
	})
	defer stop()
	return c.target.Claim(sending, token, after)
}

// plan records a read, and returns the next step.
func (c *candidate) plan(seen Seen) protocol.TermStep {
	_, mine := c.sent[seen.Token]
	if c.Lease {
		seen = LeaseSeen(c.seen, seen)
	}
	if seen.Fence != c.seen.Fence || seen.Token != c.seen.Token {
		c.silence, c.claimed, c.repeated = protocol.Silence{}, false, false
	}
	elapsed := time.Since(c.seenAt)
	c.seen, c.seenAt = seen, time.Now()
	ttl := c.leaderTTL()
	c.silence = protocol.CountSilence(c.silence, seen.Beat, int64(elapsed), int64(ttl))
	vacant, held := seen.Token == "" || seen.Resigned || seen.Token == c.Resigned, seen.Token == holdToken
	if c.Saw != nil {
		c.Saw(!vacant && !held, seen.Beat, ttl)
	}
	return protocol.PlanTerm(protocol.TermSeen{Mine: mine, Vacant: vacant, Held: held, Silence: c.silence, TTL: int64(ttl)})
}

// withdraw resigns if the last claim of a canceled campaign has won.
func (c *candidate) withdraw(ctx context.Context) {
	if !c.claimed {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), resignTimeout)
	defer cancel()
	seen, err := c.target.Read(ctx)
	if _, mine := c.sent[seen.Token]; mine && err == nil {
		_ = c.target.Beat(ctx, seen.Token, true) // see resignTimeout
	}
}

// A lease is one key that holds the leader's token. Claims, heartbeats and the resignation each replace the revision that was read,
// so either a claim or the leader's next heartbeat fails. Seen.Fence and Seen.Beat are both that revision.

// LeaseLasts returns how long a leader may act after it has sent a claim or a heartbeat that was stored. A candidate counts a whole
// TTL from a later moment. The difference allows for a timer that fires late.
func LeaseLasts(ttl time.Duration) time.Duration { return ttl - ttl/16 }

// LeaseSuspect reports whether a live leader with the token would have sent a heartbeat within a silence.
func LeaseSuspect(token string, silence time.Duration) bool {
	ttl, ok := Tokens.TTL(token)
	return ok && silence >= ttl/suspectsPerTTL
}

// LeaseExpired reports whether the leader with the token has been silent for its TTL. Both times are of one clock: the
// server's, or that of a candidate which has read the same revision at both. A zero time proves nothing.
func LeaseExpired(token string, written, now time.Time) bool {
	ttl, ok := Tokens.TTL(token)
	return ok && !written.IsZero() && !now.IsZero() && now.Sub(written) >= ttl
}

// LeaseRenews reports whether the leader with the token may replace what it has read. It writes a key again that was lost.
func LeaseRenews(token string, read Seen) bool {
	return read.Token == "" || read.Token == token && !read.Resigned
}

// LeaseSeen returns a candidate's view after a read. The leader of a key that was lost may still be at work, so it gets its TTL.
func LeaseSeen(before, read Seen) Seen {
	if read.Token == "" {
		read.Token, read.Resigned = before.Token, before.Resigned
	}
	return read
}

// Package elect elects the writer of a bucket or a stream.
//
// The fence is the election's only state: to win is to replace the fence that one has read, conditionally. Heartbeats only
// keep candidates from trying, so losing them, or any clock being wrong, costs a term and never admits an old leader's write.
package elect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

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
	beatsPerTTL = 4
	readsPerTTL = 8
)

// resignTimeout bounds the wait for a resignation. Without one the next leader waits for the TTL.
const resignTimeout = time.Second

// holdToken suspends the election while it is installed.
const holdToken = "hold"

var errResigned = errors.New("the leader has resigned")

// Campaign blocks until this process leads, ctx ends, or the target returns a permanent error. The term ends with ctx too.
func Campaign(ctx context.Context, target Target, ttl time.Duration) (*Term, error) {
	if err := Tokens.Check(ttl); err != nil {
		return nil, err
	}
	c := candidate{target: target, ttl: ttl, sent: map[string]bool{}}
	var failure error
	for ctx.Err() == nil {
		step, err := c.step(ctx)
		switch {
		case err == nil && step == protocol.TermLeads:
			return begin(ctx, target, c.seen, ttl), nil
		case err != nil && !target.Retries(err):
			return nil, err
		case ctx.Err() == nil:
			failure = err
		}
		if err != nil || step != protocol.TermClaims || c.repeated {
			Sleep(ctx, min(ttl, c.leaderTTL())/readsPerTTL)
		}
	}
	if failure != nil {
		return nil, fmt.Errorf("%w; the last attempt failed: %v", context.Cause(ctx), failure)
	}
	return nil, context.Cause(ctx)
}

type candidate struct {
	target  Target
	ttl     time.Duration
	sent    map[string]bool // the tokens of its claims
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

// step reads the fence, and claims it if that is due.
func (c *candidate) step(ctx context.Context) (protocol.TermStep, error) {
	ctx, cancel := context.WithTimeout(ctx, c.ttl)
	defer cancel()
	seen, err := c.target.Read(ctx)
	if err != nil {
		c.silence = protocol.Silence{}
		return protocol.TermWaits, err
	}
	if seen.Fence != c.seen.Fence {
		c.silence, c.claimed = protocol.Silence{}, false
	}
	elapsed := time.Since(c.seenAt)
	c.seen, c.seenAt = seen, time.Now()
	ttl := int64(c.leaderTTL())
	c.silence = protocol.CountSilence(c.silence, seen.Beat, int64(elapsed), ttl)
	step := protocol.PlanTerm(protocol.TermSeen{
		Mine: c.sent[seen.Token], Vacant: seen.Token == "" || seen.Resigned, Held: seen.Token == holdToken, Silence: c.silence, TTL: ttl,
	})
	if step == protocol.TermClaims {
		token := Tokens.New(c.ttl)
		c.sent[token], c.claimed, c.repeated = true, true, c.claimed
		err = c.target.Claim(ctx, token, seen.Fence)
	}
	return step, err
}

// Term is the time for which one process leads. It is safe for concurrent use.
type Term struct {
	won  Seen
	ctx  context.Context
	end  context.CancelCauseFunc
	done chan struct{}
}

func begin(ctx context.Context, target Target, won Seen, ttl time.Duration) *Term {
	t := &Term{won: won, done: make(chan struct{})}
	t.ctx, t.end = context.WithCancelCause(ctx)
	go func() {
		defer close(t.done)
		if replaced := t.keep(target, ttl); !replaced {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), resignTimeout)
			defer cancel()
			_ = target.Beat(ctx, won.Token, true) // see resignTimeout
		}
	}()
	return t
}

// keep sends heartbeats until the term ends, and reports whether another fence has ended it.
func (t *Term) keep(target Target, ttl time.Duration) (replaced bool) {
	lapse := time.AfterFunc(ttl, func() { t.end(fmt.Errorf("the term has lapsed: no heartbeat succeeded for %v", ttl)) })
	defer lapse.Stop()
	for next := time.Duration(0); Sleep(t.ctx, next); {
		began := time.Now()
		replaced, err := t.beat(target, ttl)
		switch {
		case replaced:
			t.end(errors.New("the term is over: another token was installed"))
			return true
		case err == nil:
			lapse.Reset(ttl - time.Since(began))
			next = ttl / beatsPerTTL
		default:
			next = ttl / readsPerTTL
		}
	}
	return false
}

// errOlderFence is a read from a stale replica, or of a log that has lost the term's fence.
var errOlderFence = errors.New("the fence is older than the term")

func (t *Term) beat(target Target, ttl time.Duration) (replaced bool, err error) {
	ctx, cancel := context.WithTimeout(t.ctx, ttl/2)
	defer cancel()
	seen, err := target.Read(ctx)
	if err != nil || seen.Token != t.won.Token {
		return err == nil && seen.Fence >= t.won.Fence, cmp.Or(err, errOlderFence)
	}
	return false, target.Beat(ctx, t.won.Token, false)
}

// Token returns the term's fencing token.
func (t *Term) Token() string { return t.won.Token }

// Context returns a context that ends with the term.
func (t *Term) Context() context.Context { return t.ctx }

// Resign ends the term, and waits until the candidates can see that.
func (t *Term) Resign() {
	t.end(errResigned)
	<-t.done
}

// Fence returns the number of the fence that began the term.
func (t *Term) Fence() uint64 { return t.won.Fence }

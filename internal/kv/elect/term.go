package elect

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/sys/pace"
)

var (
	// ErrReplaced means that another process leads.
	ErrReplaced = errors.New("the term is over: another token was installed")

	errResigned  = errors.New("the leader has resigned")
	errAbandoned = errors.New("the leader has stopped its heartbeats")
	// errOlderFence is a read from a stale replica, or of a log that has lost the term's fence.
	errOlderFence = errors.New("the fence is older than the term")
)

// Term is the time for which one process leads. It is safe for concurrent use.
type Term struct {
	target Target
	ttl    time.Duration
	lease  bool
	won    Seen
	// ctx is that of the leader's work, and beating that of its heartbeats. ctx never ends later.
	ctx, beating        context.Context
	cancel, stopBeating context.CancelCauseFunc
	done                chan struct{}

	mu sync.Mutex
	// renewed is when the last heartbeat that succeeded was sent. A lease's first heartbeat is its claim.
	renewed time.Time
}

// begin starts the term that the candidate has won.
func (c *candidate) begin(ctx context.Context) *Term {
	t := &Term{target: c.target, ttl: c.ttl, lease: c.Lease, won: c.seen, done: make(chan struct{})}
	t.ctx, t.cancel = context.WithCancelCause(ctx)
	t.beating, t.stopBeating = t.ctx, t.cancel
	if c.Lingers {
		t.beating, t.stopBeating = context.WithCancelCause(context.WithoutCancel(ctx))
	}
	t.renewed = time.Now()
	if t.lease {
		t.renewed = c.sent[t.won.Token]
	}
	left := t.lasts() - time.Since(t.renewed)
	if left <= 0 {
		t.lapse()
	}
	go t.run(time.AfterFunc(left, t.lapse))
	return t
}

// lasts returns the time from sending a heartbeat until the term lapses without another.
func (t *Term) lasts() time.Duration {
	if t.lease {
		return LeaseLasts(t.ttl)
	}
	return t.ttl
}

func (t *Term) lapse() {
	t.end(fmt.Errorf("the term has lapsed: no heartbeat succeeded for %v", t.lasts()))
}

// CheckClock ends the term if it has lapsed. The timer that does so is late after a pause of the process, and may
// stand still while the machine is suspended.
func (t *Term) CheckClock() {
	t.mu.Lock()
	renewed := t.renewed
	t.mu.Unlock()
	if max(time.Since(renewed), time.Since(renewed.Round(0))) >= t.lasts() {
		t.lapse()
	}
}

func (t *Term) end(cause error) {
	t.cancel(cause)
	t.stopBeating(cause)
}

// run keeps the term until it ends, and then resigns.
func (t *Term) run(lapse *time.Timer) {
	defer close(t.done)
	replaced := t.keep(lapse)
	if replaced || context.Cause(t.beating) == errAbandoned {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.ctx), resignTimeout)
	defer cancel()
	_ = t.target.Beat(pace.Urgent(ctx, t.ttl), t.won.Token, true) // see resignTimeout
}

// keep sends heartbeats until the term ends, and reports whether another token has ended it.
func (t *Term) keep(lapse *time.Timer) (replaced bool) {
	defer lapse.Stop()
	var next time.Duration
	if t.lease {
		next = max(t.ttl/beatsPerTTL-time.Since(t.renewed), 0) // only this goroutine writes it
	}
	for Sleep(t.beating, next) {
		began := time.Now()
		switch err := t.beat(); {
		case errors.Is(err, ErrReplaced):
			t.end(ErrReplaced)
			return true
		case err == nil:
			t.mu.Lock()
			t.renewed = began
			t.mu.Unlock()
			lapse.Reset(t.lasts() - time.Since(began))
			next = t.ttl / beatsPerTTL
		default:
			next = t.ttl / readsPerTTL
		}
		// A heartbeat that got no reply has used half of the TTL, which leaves no time for a pause.
		next = max(next-time.Since(began), 0)
	}
	return false
}

func (t *Term) beat() error {
	ctx, cancel := context.WithTimeout(pace.Urgent(t.beating, t.ttl), t.ttl/2)
	defer cancel()
	if !t.lease {
		if err := t.checkFence(ctx); err != nil {
			return err
		}
	}
	return t.target.Beat(ctx, t.won.Token, false)
}

// checkFence returns an error unless the term's token is installed.
func (t *Term) checkFence(ctx context.Context) error {
	seen, err := t.target.Read(ctx)
	switch {
	case err != nil || seen.Token == t.won.Token:
		return err
	case seen.Fence < t.won.Fence:
		return errOlderFence
	}
	return ErrReplaced
}

// Token returns the term's fencing token.
func (t *Term) Token() string { return t.won.Token }

// Fence returns the number of the fence that began the term.
func (t *Term) Fence() uint64 { return t.won.Fence }

// Context returns a context that ends with the term, or with that of the campaign.
func (t *Term) Context() context.Context { return t.ctx }

// Beating returns a context that ends with the heartbeats. With Options.Lingers that can be later than the end of Context.
func (t *Term) Beating() context.Context { return t.beating }

// Cancel ends Context, as the end of the campaign's context does.
func (t *Term) Cancel(cause error) { t.cancel(cause) }

// Resign ends the term, and waits until the candidates can see that.
func (t *Term) Resign() {
	t.end(errResigned)
	<-t.done
}

// Abandon ends the term without a resignation, so that the candidates wait for the TTL.
func (t *Term) Abandon() { t.end(errAbandoned) }

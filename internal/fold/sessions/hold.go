package sessions

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// HeldFor returns how much longer an owner may rely on its session, which is not positive if it may not. age is the time since it
// sent the last heartbeat that was acknowledged. A cleaner counts a whole TTL from seeing that heartbeat, which is later.
// A tenth of the TTL is left for clocks that run at different rates, and for the owner's work to stop.
func HeldFor(age, ttl time.Duration) time.Duration { return ttl - ttl/10 - age }

// hold has a context for each period in which no cleaner can have ended a session. The first call must be end.
// It is safe for concurrent use.
type hold struct {
	ttl time.Duration
	// expired gets a signal when a row's TTL has ended a period. It may be nil.
	expired chan<- struct{}

	mu sync.Mutex
	// beating is the parent of ctx. Unlike that, it outlasts the loss of a row.
	beating  context.Context
	stop     context.CancelCauseFunc
	ctx      context.Context
	cancel   context.CancelCauseFunc
	last     receipt
	timer    *time.Timer
	closed   bool
	expiries expiries
}

// context returns the context of the current period, or one that has ended.
func (h *hold) context() context.Context {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.checkClock()
	return h.ctx
}

// whileBeating returns a context that ends with the current period, unless that is for the loss of a row.
func (h *hold) whileBeating() context.Context {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.checkClock()
	return h.beating
}

// beginBeating begins a period after one that has ended. The caller must hold mu.
func (h *hold) beginBeating() {
	h.beating, h.stop = context.WithCancelCause(context.Background())
	h.ctx, h.cancel = context.WithCancelCause(h.beating)
}

// child returns a context that ends with the current period. Its Err checks the clock, since timers are late after a pause of
// the process.
func (h *hold) child() (context.Context, context.CancelCauseFunc) {
	ctx, cancel := context.WithCancelCause(h.context())
	return clockedContext{ctx, h}, cancel
}

type clockedContext struct {
	context.Context
	hold *hold
}

func (c clockedContext) Err() error {
	c.hold.context()
	return c.Context.Err()
}

// checkClock ends the period if its time is up. The caller must hold mu.
func (h *hold) checkClock() {
	if age := h.last.age(); h.ctx.Err() == nil && HeldFor(age, h.ttl) <= 0 {
		h.stop(fmt.Errorf("%w: its last acknowledged heartbeat was sent %v ago, and its TTL is %v",
			ErrNotHeld, age.Round(time.Millisecond), h.ttl))
	}
	if key := h.expiries.takeDue(); key != "" {
		h.nextPeriod(fmt.Errorf("%w: the TTL of its row %q is about to pass", ErrNotHeld, key))
		signal(h.expired)
	}
}

// extend records a heartbeat, and reports whether it has begun a new period.
func (h *hold) extend(last receipt) (began bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	left := HeldFor(last.age(), h.ttl)
	if h.closed || left <= 0 {
		return false
	}
	h.last = last
	if h.timer != nil {
		h.timer.Stop()
	}
	h.timer = time.AfterFunc(left, func() { h.context() })
	if h.ctx.Err() == nil {
		return false
	}
	h.beginBeating()
	return true
}

// restart ends the current period, if there is one, and begins another with the same heartbeat.
func (h *hold) restart(cause error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.nextPeriod(cause)
}

// nextPeriod is restart for a caller that holds mu.
func (h *hold) nextPeriod(cause error) {
	if h.ctx.Err() == nil {
		h.cancel(cause)
		h.ctx, h.cancel = context.WithCancelCause(h.beating)
	}
}

// end ends the current period. Between two periods it replaces the cause.
func (h *hold) end(cause error) { h.finish(cause, false) }

// close ends the last period.
func (h *hold) close() { h.finish(ErrClosed, true) }

func (h *hold) finish(cause error, closes bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed {
		return
	}
	h.closed = closes
	if closes {
		h.expiries.clear()
	}
	if h.timer != nil {
		h.timer.Stop()
	}
	if h.ctx == nil || h.ctx.Err() != nil {
		h.beginBeating()
	}
	h.stop(cause)
}

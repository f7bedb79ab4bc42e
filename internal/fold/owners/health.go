package owners

import (
	"context"
	"errors"
	"slices"
	"sync"
)

// Health combines the results of a node's sessions, cleaner and campaigns, so that the success of one does not hide the
// failure of another. It is safe for concurrent use.
type Health struct {
	// Report gets each failure, and nil when none is left.
	Report func(error)

	mu      sync.Mutex
	failing []*reporter // the latest is last
}

// reporter reports the results of one task.
type reporter struct {
	health *Health
	err    error
	closed bool
}

func (h *Health) reporter() *reporter { return &reporter{health: h} }

// report records the result of the task's latest attempt.
func (r *reporter) report(err error) {
	if !errors.Is(err, context.Canceled) {
		r.set(err, false)
	}
}

// close ends the task's failure. Later reports are ignored.
func (r *reporter) close() { r.set(nil, true) }

func (r *reporter) set(err error, closes bool) {
	h := r.health
	h.mu.Lock()
	defer h.mu.Unlock()
	if r.closed {
		return
	}
	r.closed = closes
	if err == nil && r.err == nil {
		return
	}
	r.err = err
	wasShown := len(h.failing) > 0 && h.failing[len(h.failing)-1] == r
	h.failing = slices.DeleteFunc(h.failing, func(other *reporter) bool { return other == r })
	switch {
	case err != nil:
		h.failing = append(h.failing, r)
		h.Report(err)
	case len(h.failing) == 0:
		h.Report(nil)
	case wasShown:
		h.Report(h.failing[len(h.failing)-1].err)
	}
}

package follower

import (
	"cmp"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

// CallKind is a kind of call that can hold up a follower.
type CallKind string

// The kinds of calls, which runtime.StuckPart documents.
const (
	CallHook     CallKind = "hook"
	CallCommit   CallKind = "commit"
	CallCallback CallKind = "callback"
	CallParse    CallKind = "parse"
)

// Call is a running call.
type Call struct {
	Kind  CallKind
	Table string
	Since time.Time
}

// Watchdog has a timer for each goroutine that runs the user's code or writes to the store.
type Watchdog struct{ Worker, Callback, Parser CallTimer }

// NewWatchdog returns a Watchdog that reports calls which run for longer than limit. It never interrupts them.
func NewWatchdog(limit time.Duration, log *slog.Logger) *Watchdog {
	w := &Watchdog{}
	for _, t := range []*CallTimer{&w.Worker, &w.Callback, &w.Parser} {
		t.limit, t.log = limit, log
	}
	return w
}

// OnStuck has notify called whenever a call is found over the limit.
func (w *Watchdog) OnStuck(notify func()) {
	for _, t := range []*CallTimer{&w.Worker, &w.Callback, &w.Parser} {
		t.notify.Store(&notify)
	}
}

// Stuck returns a call that is over the limit, or nil.
func (w *Watchdog) Stuck() *Call {
	return cmp.Or(w.Worker.stuck(), w.Callback.stuck(), w.Parser.stuck())
}

// Busy returns the longest-running call, or the zero Call.
func (w *Watchdog) Busy() (oldest Call) {
	for _, t := range []*CallTimer{&w.Worker, &w.Callback, &w.Parser} {
		t.mu.Lock()
		if t.call.Kind != "" && (oldest.Kind == "" || t.call.Since.Before(oldest.Since)) {
			oldest = t.call
		}
		t.mu.Unlock()
	}
	return oldest
}

// stuckWarnEvery is the pause between warnings about one call.
const stuckWarnEvery = time.Minute

// exactRestarts is how many restarts of a call each read the clock. A small flush then needs no second timer.
const exactRestarts = 64

// CallTimer times one call after the other, and logs those that exceed the limit.
type CallTimer struct {
	limit  time.Duration
	log    *slog.Logger
	notify atomic.Pointer[func()]

	mu    sync.Mutex
	timer *time.Timer
	armed bool // timer fires within the limit; it runs on between calls, so that a quick call does not touch it
	call  Call // zero between calls
	over  bool // the call has exceeded the limit

	restarts int         // of the call
	resting  atomic.Bool // Restart does nothing until rest fires
	rest     *time.Timer
}

// Start begins to time a call, and returns the current time.
func (t *CallTimer) Start(kind CallKind) time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.call, t.restarts = Call{Kind: kind, Since: time.Now()}, 0
	t.resting.Store(false)
	if t.timer == nil {
		t.timer = time.AfterFunc(t.limit, t.warn)
	} else if !t.armed {
		t.timer.Reset(t.limit)
	}
	t.armed = true
	return t.call.Since
}

// Restart times the running call from now on, because it has made progress. Reading the clock takes a tenth of
// the time of a quick record, so a call with many restarts gets one for each thousandth of the limit.
func (t *CallTimer) Restart() {
	if t.resting.Load() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.restarts++; t.restarts > exactRestarts {
		t.resting.Store(true)
		if t.rest == nil {
			t.rest = time.AfterFunc(t.limit/1000, func() { t.resting.Store(false) })
		} else {
			t.rest.Reset(t.limit / 1000)
		}
	}
	t.call.Since = time.Now()
	if t.over {
		t.over = false
		t.timer.Reset(t.limit)
	}
}

// SetTable names the table whose hook is running.
func (t *CallTimer) SetTable(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.call.Table = name
}

// Stop ends the timing of a call.
func (t *CallTimer) Stop() {
	t.mu.Lock()
	call, over := t.call, t.over
	t.call, t.over = Call{}, false
	t.mu.Unlock()
	if over {
		t.log.Info("fold: no longer stuck", "part", call.Kind, "table", call.Table, "took", time.Since(call.Since))
	}
}

func (t *CallTimer) warn() {
	t.mu.Lock()
	call := t.call
	if left := t.limit - time.Since(call.Since); call.Kind == "" || left > 0 { // the call has returned or restarted since
		if t.armed = call.Kind != ""; t.armed {
			t.timer.Reset(left)
		}
		t.mu.Unlock()
		return
	}
	t.over, t.armed = true, false
	t.timer.Reset(stuckWarnEvery)
	t.mu.Unlock()
	t.log.Warn("fold: stuck", "part", call.Kind, "table", call.Table, "running", time.Since(call.Since))
	if notify := t.notify.Load(); notify != nil {
		(*notify)()
	}
}

func (t *CallTimer) stuck() *Call {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.over {
		return nil
	}
	return new(t.call)
}

// inUserCode returns how long the longest running call of the user's code has taken.
func (w *Watchdog) inUserCode() time.Duration {
	return max(w.Worker.inUserCode(), w.Callback.inUserCode(), w.Parser.inUserCode())
}

// inUserCode returns how long the running call has taken. It is 0 between calls, and during a commit.
func (t *CallTimer) inUserCode() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.call.Kind == "" || t.call.Kind == CallCommit {
		return 0
	}
	return time.Since(t.call.Since)
}

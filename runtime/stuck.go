package fold

import (
	"cmp"
	"log/slog"
	"sync"
	"time"
)

// StuckPart is a kind of call that can hold a fold up.
type StuckPart string

const (
	// StuckHook is a table's Load or Apply, or the apply of WatchApplied.
	StuckHook StuckPart = "hook"
	// StuckCommit is a write to the store.
	StuckCommit StuckPart = "commit"
	// StuckCallback is OnApplied or one of Events.
	StuckCallback StuckPart = "callback"
	// StuckParse is a validator, or the parse of WatchApplied.
	StuckParse StuckPart = "parse"
)

// Stuck is a call that has run for longer than Options.StuckAfter.
type Stuck struct {
	Part StuckPart `json:"part"`
	// Table is set for a table's hook.
	Table string    `json:"table,omitempty"`
	Since time.Time `json:"since"`
}

func (s Stuck) String() string {
	what := string(s.Part)
	if s.Table != "" {
		what += " of table " + s.Table
	}
	return what + " running since " + s.Since.UTC().Format(time.RFC3339)
}

// stuckTimers has a timer for each goroutine that runs the user's code or writes to the store.
type stuckTimers struct{ worker, callback, parser stuckTimer }

func newStuckTimers(limit time.Duration, log *slog.Logger) *stuckTimers {
	s := &stuckTimers{}
	for _, t := range []*stuckTimer{&s.worker, &s.callback, &s.parser} {
		t.limit, t.log = cmp.Or(limit, DefaultStuckAfter), log
	}
	return s
}

// stuck returns a call that is over the limit, or nil.
func (s *stuckTimers) stuck() *Stuck {
	return cmp.Or(s.worker.stuck(), s.callback.stuck(), s.parser.stuck())
}

// stuckWarnEvery is the pause between warnings about one call.
const stuckWarnEvery = time.Minute

// stuckTimer times one call after the other, and logs those that exceed the limit. Only the first start allocates.
type stuckTimer struct {
	limit time.Duration
	log   *slog.Logger

	mu    sync.Mutex
	timer *time.Timer
	call  Stuck // zero between calls
	over  bool  // the call has exceeded the limit
}

// start begins to time a call, and returns the current time.
func (t *stuckTimer) start(part StuckPart) time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.call = Stuck{Part: part, Since: time.Now()}
	if t.timer == nil {
		t.timer = time.AfterFunc(t.limit, t.warn)
	} else {
		t.timer.Reset(t.limit)
	}
	return t.call.Since
}

func (t *stuckTimer) setTable(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.call.Table = name
}

func (t *stuckTimer) stop() {
	t.mu.Lock()
	call, over := t.call, t.over
	t.call, t.over = Stuck{}, false
	if t.timer != nil {
		t.timer.Stop()
	}
	t.mu.Unlock()
	if over {
		t.log.Info("fold: no longer stuck", "part", call.Part, "table", call.Table, "took", time.Since(call.Since))
	}
}

func (t *stuckTimer) warn() {
	t.mu.Lock()
	call := t.call
	if call.Part == "" || time.Since(call.Since) < t.limit { // fired for a call that has returned since
		t.mu.Unlock()
		return
	}
	t.over = true
	t.timer.Reset(stuckWarnEvery)
	t.mu.Unlock()
	t.log.Warn("fold: stuck", "part", call.Part, "table", call.Table, "running", time.Since(call.Since))
}

func (t *stuckTimer) stuck() *Stuck {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.over {
		return nil
	}
	return new(t.call)
}

// timedSink times a sink's work on the receive goroutine.
type timedSink struct {
	sink
	timer *stuckTimer
}

func (s timedSink) prepare(seg *segment, from int) {
	if seg.injected == nil { // a repair's changes are prepared by the worker, under its timer
		s.timer.start(StuckParse)
		defer s.timer.stop()
	}
	s.sink.prepare(seg, from)
}

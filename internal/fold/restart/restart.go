// Package restart ends the crash loop of a program that fails on a stored row. Such a program ends before the correction of that
// row has arrived, so the next start finds the same row. A file beside the store counts these runs, and a start that follows
// one catches up first.
package restart

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

const (
	// early is how long after its start the end of a process counts.
	early = 30 * time.Second
	// Most early ends have other causes, so a start waits only briefly for the first answer of NATS. Every fourth in a row is
	// thorough, and waits as long as a slow link needs.
	briefPatience = 500 * time.Millisecond
	FullPatience  = 5 * time.Second
	thoroughEvery = 4
	// BriefCatchUp bounds the catch-up of a start that is not thorough. The next start goes on from where it got to.
	BriefCatchUp = 10 * time.Second
	// closedEvery is how many runs in a row must close before they have caught up. One alone is normal for a short command.
	closedEvery = 3
)

// History counts the latest runs in a row that ended early.
type History struct {
	// Died counts those that did not call Close, and InStart those of them whose start did not return.
	Died, InStart int
	// Closed counts those that called Close before they had caught up, as a deferred call does after an error or a panic.
	Closed int
}

// Plan is how a fold starts. The zero value is an ordinary start.
type Plan struct {
	// Patience, if not 0, is how long the start waits for an answer of NATS. If there is one, the fold catches up first.
	Patience time.Duration
	// Audit makes it also remove the rows that were purged without a marker.
	Audit bool
	// GuardHooks keeps replaced values from the hooks, since a hook may have ended the process.
	GuardHooks bool
}

// Plan returns how to start after these runs.
func (h History) Plan() Plan {
	n := h.Died
	if h.Closed%closedEvery == 0 {
		n += h.Closed / closedEvery
	}
	switch {
	case n == 0:
		return Plan{}
	case n%thoroughEvery == 0:
		return Plan{Patience: FullPatience, Audit: true, GuardHooks: h.InStart >= 2}
	}
	return Plan{Patience: briefPatience, GuardHooks: h.InStart >= 2}
}

// Starting returns the history after one more run, which dies in its start.
func (h History) Starting() History { return History{Died: h.Died + 1, InStart: h.InStart + 1} }

// Running returns the history after one more run, which dies soon after its start.
func (h History) Running() History { return History{Died: h.Died + 1} }

// Closing returns the history after one more run, which calls Close soon after its start.
func (h History) Closing(caughtUp bool) History {
	if caughtUp {
		return History{}
	}
	return History{Closed: h.Closed + 1}
}

// Record keeps the history of a store up to date for one run. If anything about its file fails, the next start is an ordinary one.
type Record struct {
	// Before is the history at the start of this run.
	Before History

	mu    sync.Mutex
	path  string // "" once the run's outcome is written, and for a store that has no files
	timer *time.Timer
}

const fileFormat = "died %d, in start %d, closed %d\n"

// Begin records that a run of the store at path is starting.
func Begin(path string) *Record {
	r := new(Record)
	if _, err := os.Stat(path); err != nil {
		return r
	}
	r.path = store.SidePath(path, "starting")
	text, _ := os.ReadFile(r.path)
	var h History
	if _, err := fmt.Sscanf(string(text), fileFormat, &h.Died, &h.InStart, &h.Closed); err == nil && min(h.Died, h.InStart, h.Closed) >= 0 {
		r.Before = h
	}
	r.write(r.Before.Starting())
	return r
}

// Started records that the start has returned.
func (r *Record) Started() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.write(r.Before.Running())
	r.timer = time.AfterFunc(early, func() { r.End(History{}) })
}

// End writes the history that the next start finds. Only the first call counts.
func (r *Record) End(h History) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.timer != nil {
		r.timer.Stop()
	}
	r.write(h)
	r.path = ""
}

func (r *Record) write(h History) {
	switch {
	case r.path == "":
	case h == History{}:
		_ = os.Remove(r.path)
	default:
		_ = os.WriteFile(r.path, fmt.Appendf(nil, fileFormat, h.Died, h.InStart, h.Closed), 0o600)
	}
}

// Reach returns the log's state, or false if the log has not answered within patience.
func Reach(ctx context.Context, log kv.Watcher, patience time.Duration) (kv.LogInfo, bool) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	answer := make(chan kv.LogInfo, 1)
	go func() { // a call can block for as long as its connection dials, whatever its context
		for attempt := 0; ctx.Err() == nil; attempt++ {
			if info, err := log.Info(ctx); err == nil {
				answer <- info
				return
			}
			_ = backoff.Sleep(ctx, backoff.Double(50*time.Millisecond, attempt, time.Second))
		}
	}()
	select {
	case info := <-answer:
		return info, true
	case <-ctx.Done():
		return kv.LogInfo{}, false
	}
}

package badrow

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file ends the crash loop of a program that fails on a stored row. Such a program ends before the correction of that
// row has arrived, so the next start finds the same row.
//
// The catch-up of an ordinary Open usually brings the correction. It does not if the row left the bucket without a
// marker, if a hook ends the process, or if the program starts at once. So a file beside the store counts these runs,
// and a start that follows several of them does more.

const (
	// early is how long after its start the end of a process counts.
	early = 30 * time.Second
	// inARow is how many early ends make a loop. Fewer are normal for a killed pod or a short command.
	inARow = 3
	// anywayEvery is how often a start waits although the last run followed the bucket. Such runs usually reach a correction by
	// themselves. But they may die before their store is durable, or the row may have left the bucket without a marker.
	anywayEvery = 5
	// hideEvery is how often a start hides even a last good row, counted in deaths during a start.
	hideEvery = 4

	// StartLimit is how long a start waits for its backlog, unless a hook has failed on the stored rows. The next
	// start goes on from where it got to. A start that guards its hooks may first wait as long for the log's state.
	StartLimit = 5 * time.Second
)

// StartHistory counts the latest runs in a row that ended early.
type StartHistory struct {
	// Died counts those that did not call Close, and InStart those of them whose start did not return.
	Died, InStart int
	// Closed counts those that called Close before they had caught up, as a deferred call does after an error or a panic.
	Closed int
	// Followed is true if the last run had caught up before it died, or had applied updates after its start.
	Followed bool
}

// StartPlan is how a fold starts. The zero value is an ordinary start.
type StartPlan struct {
	// CatchUp makes the fold catch up before the start returns, even in a program that starts at once.
	CatchUp bool
	// Audit makes it also remove the rows that were purged without a marker.
	Audit bool
	// GuardApply and GuardLoad keep replaced values from these hooks, since one may have ended the process.
	GuardApply, GuardLoad bool
	// HideLastGood makes GuardLoad also keep back a stored row whose newer value a function of Follow rejects. Most
	// deaths have nothing to do with such a row, and the table should go on serving it. So only some starts do that.
	HideLastGood bool
}

// Plan returns how to start after these runs.
func (h StartHistory) Plan() StartPlan {
	switch {
	case h.Closed > 0:
		return StartPlan{CatchUp: h.Closed%inARow == 0}
	case h.Died < inARow, h.Followed && h.Died%anywayEvery != 0:
		return StartPlan{}
	}
	// To guard Load, the start lists the bucket, which has no time limit. One death in a start is too little evidence for that.
	return StartPlan{
		CatchUp: true, Audit: true, GuardApply: h.InStart >= 1, GuardLoad: h.InStart >= 2,
		HideLastGood: h.InStart > 0 && h.InStart%hideEvery == 0,
	}
}

// Starting returns the history after one more run, which dies in its start.
func (h StartHistory) Starting() StartHistory {
	return StartHistory{Died: h.Died + 1, InStart: h.InStart + 1}
}

// Running returns the history after one more run, which dies soon after its start.
func (h StartHistory) Running(followed bool) StartHistory {
	return StartHistory{Died: h.Died + 1, Followed: followed}
}

// Closing returns the history after one more run, which calls Close soon after its start.
func (h StartHistory) Closing(caughtUp bool) StartHistory {
	if caughtUp {
		return StartHistory{}
	}
	return StartHistory{Closed: h.Closed + 1}
}

// StartRecord keeps the history of a store up to date for one run. If anything about its file fails, the next start is an ordinary one.
type StartRecord struct {
	// Before is the history at the start of this run.
	Before StartHistory

	mu    sync.Mutex
	path  string // "" once the run's outcome is written, and for a store that has no files
	timer *time.Timer
}

const (
	fileFormat = "died %d, in start %d, closed %d\n"
	// followedLine follows if StartHistory.Followed is true. Earlier releases read only the first line.
	followedLine = "followed\n"
)

// BeginStart records that a run of the store at path is starting.
func BeginStart(path string) *StartRecord {
	r := new(StartRecord)
	if _, err := os.Stat(path); err != nil {
		return r
	}
	r.path = store.SidePath(path, layout.StartingFile)
	text, _ := os.ReadFile(r.path)
	var h StartHistory
	if _, err := fmt.Sscanf(string(text), fileFormat, &h.Died, &h.InStart, &h.Closed); err == nil && min(h.Died, h.InStart, h.Closed) >= 0 {
		h.Followed = strings.HasSuffix(string(text), followedLine)
		r.Before = h
	}
	r.write(r.Before.Starting())
	return r
}

// Started records that the start has returned.
func (r *StartRecord) Started() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.write(r.Before.Running(false))
	r.timer = time.AfterFunc(early, func() { r.End(StartHistory{}) })
}

// Followed records that the run follows the bucket. Call it after Started. It appends to the file, since the program is running and
// may crash halfway through a rewrite.
func (r *StartRecord) Followed() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.path == "" {
		return
	}
	if f, err := os.OpenFile(r.path, os.O_WRONLY|os.O_APPEND, 0); err == nil {
		_, _ = f.WriteString(followedLine)
		_ = f.Close()
	}
}

// End writes the history that the next start finds. Only the first call counts.
func (r *StartRecord) End(h StartHistory) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.timer != nil {
		r.timer.Stop()
	}
	r.write(h)
	r.path = ""
}

func (r *StartRecord) write(h StartHistory) {
	switch {
	case r.path == "":
	case h == StartHistory{}:
		_ = os.Remove(r.path)
	default:
		text := fmt.Appendf(nil, fileFormat, h.Died, h.InStart, h.Closed)
		if h.Followed {
			text = append(text, followedLine...)
		}
		_ = os.WriteFile(r.path, text, 0o600)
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

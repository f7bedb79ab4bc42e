package badrow

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/store"
)

// This file ends the crash loop of a program that fails on a stored row. Such a program ends before the correction of that
// row has arrived, so the next start finds the same row.
//
// The catch-up of an ordinary Open usually brings the correction. It does not if the row left the bucket without a
// marker, if a hook ends the process, or if the program starts at once. So a file beside the store counts these runs.
//
// A run ends early if its start fails, or if it ends within 30 s without Close or before it has caught up. After three
// early ends in a row the starts are careful, so the first one after a correction succeeds. But care can be what ends a
// start, as when it takes longer than a supervisor allows. So an ordinary start follows a careful one that was slow or
// has failed.

const (
	// early is how long after its start the end of a process counts.
	early = 30 * time.Second
	// inARow is how many early ends make a loop. Fewer are normal for a killed pod or a short command.
	inARow = 3
	// followedEvery is how often a start is careful if the runs follow the bucket. Those usually reach a correction.
	followedEvery = 6
	// slowAfter is how long a careful start can take before a supervisor's limit may be what ends it.
	slowAfter = 2 * time.Second
	// ordinaryEvery is how often a start is ordinary in any case. Care can also end a start quickly, by its memory.
	ordinaryEvery = 12
)

// StartHistory counts the latest runs in a row that ended early.
type StartHistory struct {
	// Died counts those that did not call Close, or whose start failed.
	Died int
	// Closed counts those that called Close before they had caught up, as a deferred call does after an error or a panic.
	Closed int
	// Followed is true if the last run had caught up before it died, or had applied updates after its start.
	Followed bool
	// CareSuspected is true if the last start was careful, and was slow or returned an error.
	CareSuspected bool
}

// StartPlan is how a fold starts. The zero value is an ordinary start.
type StartPlan struct {
	// CatchUp makes the fold catch up before the start returns, even in a program that starts at once.
	CatchUp bool
	// Audit makes it also remove the rows that were purged without a marker.
	Audit bool
	// Guard keeps replaced values from the hooks, since one may have ended the process.
	Guard bool
	// HideLastGood makes Guard also keep back a stored row whose newer value a function of Follow rejects. Most deaths
	// have nothing to do with such a row, and the table should go on serving it. So only half of the careful starts
	// do that.
	HideLastGood bool
}

// Plan returns how to start after these runs.
func (h StartHistory) Plan() StartPlan {
	n := h.Died + h.Closed
	switch {
	case n < inARow, h.CareSuspected:
		return StartPlan{}
	case h.Died == 0:
		return StartPlan{CatchUp: n%inARow == 0}
	case h.Followed && n%followedEvery != 0, !h.Followed && n%ordinaryEvery == 0:
		return StartPlan{}
	}
	// Two in a row of every four, since slow careful starts come only at odd counts, or only at even ones.
	hides := n%4 == 1 || n%4 == 2
	return StartPlan{CatchUp: true, Audit: true, Guard: true, HideLastGood: hides && !h.Followed}
}

// Dying returns the history after one more run, which fails or dies in its start or soon afterwards.
func (h StartHistory) Dying(followed bool) StartHistory {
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

	slow *time.Timer // nil unless the start is careful

	mu    sync.Mutex
	path  string // "" once the run's outcome is written, and for a store that has no files
	timer *time.Timer
}

const (
	// fileFormat has a second number that only earlier releases use.
	fileFormat = "died %d, in start %d, closed %d\n"
	// These lines follow for StartHistory.Followed and CareSuspected. Earlier releases need only the first line.
	followedLine  = "followed\n"
	suspectedLine = "care suspected\n"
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
	_, err := fmt.Sscanf(string(text), fileFormat, &h.Died, new(int), &h.Closed)
	if err == nil && min(h.Died, h.Closed) >= 0 {
		h.Followed = strings.Contains(string(text), followedLine)
		h.CareSuspected = strings.Contains(string(text), suspectedLine)
		r.Before = h
	}
	r.write(r.Before.Dying(false))
	if r.Before.Plan().CatchUp {
		r.slow = time.AfterFunc(slowAfter, func() { r.add(suspectedLine) })
	}
	return r
}

// Failed records that the start returns an error. Later calls of End have no effect.
func (r *StartRecord) Failed() {
	if r.slow != nil {
		r.slow.Stop()
		r.add(suspectedLine)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.path = ""
}

// Started records that the start has returned.
func (r *StartRecord) Started() {
	if r.slow != nil {
		r.slow.Stop()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.timer = time.AfterFunc(early, func() { r.End(StartHistory{}) })
}

// Followed records that the run follows the bucket. Call it after Started.
func (r *StartRecord) Followed() { r.add(followedLine) }

// add appends a line to the file, since the program is running and may crash halfway through a rewrite.
func (r *StartRecord) add(line string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.path == "" {
		return
	}
	if f, err := os.OpenFile(r.path, os.O_WRONLY|os.O_APPEND, 0); err == nil {
		_, _ = f.WriteString(line)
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
		_ = fileowner.WriteFile(r.path, fmt.Appendf(nil, fileFormat, h.Died, 0, h.Closed))
	}
}

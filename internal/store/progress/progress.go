// Package progress reports how far a pass over a store has come.
package progress

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/disk"
	"github.com/typedfold/fold/internal/sys/fileowner"
)

const (
	// Work that ends within saveEvery reports nothing.
	saveEvery = time.Second
	// LogEvery is the interval between two lines in the log.
	LogEvery = 5 * time.Second
	// staleAfter is the age at which a file is taken to be that of a process that has died.
	staleAfter = 30 * time.Second
)

// Project returns the share of some work that is done, and the time that the rest will take, or 0 if that is unknown.
// The work went from one count to done in the time took. total may be an estimate, so the share stays below 100.
func Project(from, done, total uint64, took time.Duration) (percent int, left time.Duration) {
	if total == 0 {
		return 0, 0
	}
	percent = int(min(100*float64(done)/float64(total), 99))
	if done > from {
		rest := float64(total-min(done, total)) / float64(done-from)
		left = max(time.Duration(min(rest*float64(took), 1<<62)).Round(time.Second), time.Second)
	}
	return percent, left
}

// Text describes a result of Project.
func Text(percent int, left time.Duration) string {
	if left == 0 {
		return fmt.Sprintf("%d%%", percent)
	}
	return fmt.Sprintf("%d%%, about %v left", percent, left)
}

// State is the last report of a Meter.
type State struct {
	Work    string        `json:"work"`
	Percent int           `json:"percent"`
	Left    time.Duration `json:"left_ns"`
}

// Meter logs the progress of one pass. It is for one goroutine.
type Meter struct {
	Log *slog.Logger
	// Work says what the pass does, such as "building the row file".
	Work string
	// Total is called at most once, and only if the pass takes long. If it is nil, nothing is reported.
	Total func() uint64
	// Dir, unless it is "", is the directory in which Read finds the state.
	Dir string

	began, saved, logged time.Time
	from, total          uint64
}

// Begin starts the clock. done is the count that earlier runs have reached.
func (m *Meter) Begin(done uint64) {
	now := time.Now()
	m.began, m.saved, m.logged, m.from = now, now, now, done
}

// Set records the count.
func (m *Meter) Set(done uint64) {
	if time.Since(m.saved) < saveEvery || m.Total == nil {
		return
	}
	if m.total == 0 {
		m.total = max(m.Total(), 1)
	}
	m.saved = time.Now()
	s := State{Work: m.Work}
	s.Percent, s.Left = Project(m.from, done, m.total, time.Since(m.began))
	if time.Since(m.logged) >= LogEvery {
		m.logged = m.saved
		m.Log.Info("fold: "+m.Work, "percent", s.Percent, "left", s.Left)
	}
	if m.Dir != "" {
		text, _ := json.Marshal(s) // of numbers and strings
		path := file(m.Dir)
		_ = fileowner.ReplaceFile(path, path+".tmp", text, disk.SyncNothing) // the log has the same
	}
}

// End removes what Read would find.
func (m *Meter) End() {
	if m.Dir != "" && m.total != 0 {
		_ = os.Remove(file(m.Dir)) // it becomes stale otherwise
	}
}

func file(dir string) string { return filepath.Join(dir, layout.ProgressFile) }

// Read returns the state of the pass that a starting node makes over the store in dir, or nil.
func Read(dir string) *State {
	info, err := os.Stat(file(dir))
	if err != nil || time.Since(info.ModTime()) > staleAfter {
		return nil
	}
	s := new(State)
	if text, err := os.ReadFile(file(dir)); err != nil || json.Unmarshal(text, s) != nil {
		return nil
	}
	return s
}

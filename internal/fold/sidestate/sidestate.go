// Package sidestate records how a node's work in the side buckets goes, and logs the changes.
package sidestate

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/typedfold/fold/internal/nats/outage"
)

// The parts of a node that can fail while its fold is well.
const (
	Roster     = "roster"
	Heartbeats = "heartbeats"
	Size       = "size"
	Permit     = "permit"
	Export     = "export"
	Download   = "download"
	Settings   = "settings"
	Mirror     = "mirror"
	Erase      = "erase"
)

// Parts returns all of them.
func Parts() []string {
	return []string{Roster, Heartbeats, Permit, Export, Download, Settings, Mirror, Size, Erase}
}

// messages returns the log messages for the start and the end of a part's failure.
func messages(part string) (failed, recovered string) {
	switch part {
	case Roster:
		return "fold: not a member of the fleet; the fold runs on", "fold: joined the fleet"
	case Heartbeats:
		return "fold: heartbeat failed; retrying", "fold: heartbeats no longer fail"
	case Permit:
		return "fold: the permit can't be read; retrying", "fold: reading the permit no longer fails"
	case Export:
		return "fold: export round failed", "fold: exports no longer fail"
	case Mirror:
		return "fold: the mirror's settings differ from its origin's", "fold: the mirror needs no change any more"
	case Size:
		return "fold: the bucket is too small for its delete markers", "fold: this node no longer reports the bucket as too small"
	case Erase:
		return "fold: purged values are still in the node's files; retrying", "fold: erasing purged values no longer fails"
	case Download:
		return "fold: download of an artifact failed", "fold: downloads no longer fail"
	}
	return "fold: a side bucket needs a change", "fold: the side buckets need no change any more"
}

// DefaultHint returns the hint for an error that has none.
func DefaultHint(part, bucket string) string {
	check := "run `fold bucket check " + bucket + "`"
	if part == Export || part == Download {
		check = "check the object store and the node's disk, and " + check
	}
	return "the node keeps trying; if this lasts, " + check
}

const (
	// A part logs at most maxWarnings in each logWindow, however often it fails and recovers.
	maxWarnings, logWindow = 5, 10 * time.Minute
	// maxCauses is how many logged causes of one failure are remembered.
	maxCauses = 16
)

// Failure is a run of failed attempts. Err and Hint are those of the last one.
type Failure struct {
	Part  string
	Since time.Time
	Count int
	Err   error
	Hint  string
}

type part struct {
	Failure          // Count is 0 while the part works
	logged  []string // the causes of this failure that are in the log
	// warnings is the number logged since window.
	window   time.Time
	warnings int
}

// State is the state of one node. Its zero value is ready, and it is safe for concurrent use.
type State struct {
	mu       sync.Mutex
	parts    map[string]*part
	artifact *Artifact
	settings map[string]error // the last result of each source of the part Settings
}

// Failed records a failed attempt. It logs each cause once until the part recovers. What a restart of NATS would cause is
// logged only if the failure lasts.
func (s *State) Failed(log *slog.Logger, name string, err error, hint string) {
	if s.record(name, err, hint) {
		message, _ := messages(name)
		log.Warn(message, "part", name, "err", err, "hint", hint)
	}
}

func (s *State) record(name string, err error, hint string) (logs bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.parts == nil {
		s.parts = map[string]*part{}
	}
	if s.parts[name] == nil {
		s.parts[name] = &part{}
	}
	p, now := s.parts[name], time.Now()
	if p.Count == 0 {
		p.Part, p.Since = name, now
	}
	p.Count++
	p.Err, p.Hint = err, hint

	if now.Sub(p.window) >= logWindow {
		p.window, p.warnings = now, 0
	}
	cause := causeOf(err, hint)
	if outage.Excuses(err, p.Since) || p.warnings == maxWarnings || slices.Contains(p.logged, cause) {
		return false
	}
	if len(p.logged) == maxCauses {
		p.logged = p.logged[1:]
	}
	p.logged = append(p.logged, cause)
	p.warnings++
	return true
}

// causeOf leaves out what differs between attempts: the outer errors, which name keys, and all numbers.
func causeOf(err error, hint string) string {
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	words := strings.Fields(err.Error() + " " + hint)
	words = slices.DeleteFunc(words, func(word string) bool { return strings.ContainsFunc(word, unicode.IsDigit) })
	return strings.Join(words, " ")
}

// Succeeded ends a part's failure. It logs that if the failure was logged.
func (s *State) Succeeded(log *slog.Logger, name string) {
	var was part
	s.mu.Lock()
	if p := s.parts[name]; p != nil {
		was = *p
		p.Failure, p.logged = Failure{}, nil
	}
	s.mu.Unlock()
	if len(was.logged) > 0 {
		_, message := messages(name)
		log.Info(message, "part", name, "failures", was.Count)
	}
}

// Failures returns the current failures, ordered by part.
func (s *State) Failures() (all []Failure) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.parts {
		if p.Count > 0 {
			all = append(all, p.Failure)
		}
	}
	slices.SortFunc(all, func(a, b Failure) int { return strings.Compare(a.Part, b.Part) })
	return all
}

// Package failure records and logs the failures of what a node does besides following its bucket.
package failure

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/typedfold/fold/internal/sys/outage"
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
	Marker     = "marker"
	Mirror     = "mirror"
	Erase      = "erase"
	Render     = "render"
	Store      = "store"
)

// The errors of a function of Render that has not failed, but is stuck.
var (
	ErrRenderRuns = errors.New("a call of Render's function has been running")
	ErrRenderHeld = errors.New("the function of Render has been held back by a load, a catch-up or a repair")
)

// StuckHint returns the hint for ErrRenderRuns or ErrRenderHeld, and "" for any other error.
func StuckHint(err error) string {
	switch {
	case errors.Is(err, ErrRenderRuns):
		return "no later change is rendered until the call returns; give what the function waits for a timeout"
	case errors.Is(err, ErrRenderHeld):
		return "what the function builds is out of date; the node calls it once it has caught up"
	}
	return ""
}

// Parts returns all of them.
func Parts() []string {
	return []string{Roster, Heartbeats, Permit, Export, Download, Settings, Mirror, Size, Erase, Render, Store}
}

// messages returns the log messages for the start and the end of a part's failure.
func messages(part string) (failed, recovered string) {
	switch part {
	case Roster:
		return "fold: a heartbeat to the fleet failed; retrying", "fold: heartbeats to the fleet no longer fail"
	case Heartbeats:
		return "fold: heartbeat failed; retrying", "fold: heartbeats no longer fail"
	case Permit:
		return "fold: the permit can't be used; retrying", "fold: using the permit no longer fails"
	case Export:
		return "fold: export round failed", "fold: exports no longer fail"
	case Mirror:
		return "fold: the mirror's settings differ from its origin's", "fold: the mirror needs no change any more"
	case Size:
		return "fold: the bucket is too small for its delete markers", "fold: this node no longer reports the bucket as too small"
	case Erase:
		return "fold: purged values are still in the node's files; retrying", "fold: erasing purged values no longer fails"
	case Render:
		return "fold: the function of Render failed; retrying", "fold: the function of Render no longer fails"
	case Store:
		return "fold: the store's files were removed", "fold: the store's files are back"
	case Download:
		return "fold: download of an artifact failed", "fold: downloads no longer fail"
	}
	return "fold: a side bucket needs a change", "fold: the side buckets need no change any more"
}

// DefaultHint returns the hint for an error that has none.
func DefaultHint(part, bucket string) string {
	if part == Render {
		return "what the function builds is out of date; the node calls it again after a pause, and at each change"
	}
	if part == Store {
		return "restart the node while NATS is up, so that it loads a new store, and keep cleanup jobs away from it"
	}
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

// Board has the failures of one fold. Its zero value is ready, and it is safe for concurrent use. Set the optional fields before
// the first call.
type Board struct {
	// Log gets the start and the end of each failure.
	Log *slog.Logger
	// Hint returns the advice for a part's error.
	Hint func(part string, err error) string
	// Redundant reports whether an error only repeats that the fold can't reach NATS. Such an error is neither recorded nor shown.
	Redundant func(part string, err error) bool

	mu    sync.Mutex
	parts map[string]*part
}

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
	failing  []*Reporter // the latest is first
	shared   *Reporter   // of Board.Report
}

// part returns the part with the name. The caller must hold mu.
func (b *Board) part(name string) *part {
	if b.parts == nil {
		b.parts = map[string]*part{}
	}
	if b.parts[name] == nil {
		b.parts[name] = &part{shared: b.Reporter(name)}
	}
	return b.parts[name]
}

// Reporter is one source of a part's failures. The part fails while any of its sources does.
type Reporter struct {
	// Rank selects the error that the part shows: that of the lowest rank, and among those the latest.
	Rank int

	board *Board
	part  string
	// The board's mu guards the rest.
	err    error
	hint   string
	closed bool
}

// Reporter returns a new source of the part's failures.
func (b *Board) Reporter(part string) *Reporter { return &Reporter{board: b, part: part} }

// Report is Reporter.Report for a part with one source.
func (b *Board) Report(part string, err error) {
	b.mu.Lock()
	r := b.part(part).shared
	b.mu.Unlock()
	r.Report(err)
}

// Report records the result of an attempt. It logs each cause once until the part recovers. What a restart of NATS would cause
// is logged only if the failure lasts.
func (r *Reporter) Report(err error) {
	b, hint := r.board, ""
	if errors.Is(err, context.Canceled) || err != nil && b.redundant(r.part, err) {
		return
	}
	if err != nil && b.Hint != nil {
		hint = b.Hint(r.part, err)
	}
	b.update(r.part, func(p *part) {
		if r.closed {
			return
		}
		r.err, r.hint = err, hint
		if err != nil {
			others := slices.DeleteFunc(p.failing, func(other *Reporter) bool { return other == r })
			p.failing = slices.Insert(others, 0, r)
			p.Count++
		}
	})
}

// Close ends the source's failure. Later reports are ignored.
func (r *Reporter) Close() {
	r.board.update(r.part, func(*part) { r.err, r.closed = nil, true })
}

// EndOutage forgets the part's errors that an outage of NATS explains. A source that still fails reports that again.
func (b *Board) EndOutage(name string) {
	b.update(name, func(p *part) {
		for _, r := range p.failing {
			if outage.Explains(r.err) {
				r.err = nil
			}
		}
	})
}

func (b *Board) redundant(part string, err error) bool {
	return b.Redundant != nil && b.Redundant(part, err)
}

// update calls change with mu held. It then merges the part's sources, and logs what is new.
func (b *Board) update(name string, change func(*part)) {
	b.mu.Lock()
	p := b.part(name)
	before, wasLogged := p.Count, len(p.logged) > 0
	change(p)
	p.merge(name)
	now, warns := p.Failure, p.Count > before && p.takeWarning()
	b.mu.Unlock()
	failed, recovered := messages(name)
	if StuckHint(now.Err) != "" {
		failed = "fold: Render is stuck"
	}
	switch {
	case b.Log == nil:
	case warns:
		b.Log.Warn(failed, "part", name, "err", now.Err, "hint", now.Hint)
	case now.Count == 0 && wasLogged:
		b.Log.Info(recovered, "part", name, "failures", before)
	}
}

// merge sets the part's failure from those of its sources.
func (p *part) merge(name string) {
	p.failing = slices.DeleteFunc(p.failing, func(r *Reporter) bool { return r.err == nil })
	if len(p.failing) == 0 {
		p.Failure, p.logged = Failure{}, nil
		return
	}
	if p.Since.IsZero() {
		p.Part, p.Since = name, time.Now()
	}
	shown := slices.MinFunc(p.failing, func(a, b *Reporter) int { return cmp.Compare(a.Rank, b.Rank) })
	p.Err, p.Hint = shown.err, shown.hint
}

// takeWarning reports whether the part's error is to be logged, and counts it if so.
func (p *part) takeWarning() bool {
	now := time.Now()
	if now.Sub(p.window) >= logWindow {
		p.window, p.warnings = now, 0
	}
	cause := causeOf(p.Err, p.Hint)
	if outage.Excuses(p.Err, p.Since) || p.warnings == maxWarnings || slices.Contains(p.logged, cause) {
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

// All returns the current failures, ordered by part.
func (b *Board) All() (all []Failure) {
	b.mu.Lock()
	for _, p := range b.parts {
		if p.Count > 0 {
			all = append(all, p.Failure)
		}
	}
	b.mu.Unlock()
	// A part may have failed before the fold noticed the outage.
	all = slices.DeleteFunc(all, func(f Failure) bool { return b.redundant(f.Part, f.Err) })
	slices.SortFunc(all, func(a, b Failure) int { return strings.Compare(a.Part, b.Part) })
	return all
}

// Hint returns an error's advice for the operator, or "".
func Hint(err error) string {
	var h interface{ Hint() string }
	if !errors.As(err, &h) {
		return ""
	}
	return h.Hint()
}

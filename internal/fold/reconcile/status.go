package reconcile

import (
	"cmp"
	"log/slog"
	"slices"
	"strings"
	"time"
)

const (
	sampleSize    = 10
	maxErrorBytes = 512
	// logEvery is the least time between two log lines about a table's failures, and between two about its panics.
	logEvery = time.Minute
)

// Failure is fold.ReconcileFailure.
type Failure struct {
	Key      string
	Error    string
	Attempts int
	Since    time.Time
}

// after returns f with one more failed attempt.
func (f Failure) after(key string, r Result) Failure {
	return Failure{Key: key, Error: shorten(r.Error), Attempts: f.Attempts + 1, Since: cmp.Or(f.Since, time.Now())}
}

func shorten(text string) string {
	if len(text) <= maxErrorBytes {
		return text
	}
	return strings.ToValidUTF8(text[:maxErrorBytes], "") + "…"
}

// record counts a call. The caller holds the lock.
func (r *run) record(key string, result Result) {
	r.group.calls++
	if result.Failed {
		r.group.failures++
		r.failing[key] = r.failing[key].after(key, result)
	} else {
		delete(r.failing, key)
	}
}

func (r *run) logFailure(result Result, where slog.Attr) {
	g := r.group
	attrs, logged := []any{where, "err", shorten(result.Error)}, &g.loggedFailure
	if result.Stack != "" {
		attrs, logged = append(attrs, "stack", result.Stack), &g.loggedPanic
	}
	g.mu.Lock()
	due, failing := time.Since(*logged) >= logEvery, len(r.failing)
	if due {
		*logged = time.Now()
	}
	g.mu.Unlock()
	if due {
		r.Log.Warn("fold: reconcile failed; retrying", append(attrs, "failing_keys", failing)...)
	}
}

// Status is the sum of a group's reconcilers; see fold.ReconcileStatus.
type Status struct {
	Loading, FirstPassDone   bool
	Queued, Running, Failing int
	Calls, Failures          uint64
	Sample                   []Failure
	Cleanup                  Failure
	BusyKey                  string
	BusySince                time.Time
}

// Status returns the group's state, or false if no reconciler runs.
func (g *Group) Status() (Status, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	s := Status{FirstPassDone: true, Running: len(g.busy), Calls: g.calls, Failures: g.failures}
	for key, since := range g.busy {
		s.addBusy(key, since)
	}
	for _, r := range g.runs {
		s.FirstPassDone = s.FirstPassDone && r.passed
		if r.queue == nil {
			s.Loading = true
			continue
		}
		s.Queued += r.queue.waiting()
		s.Cleanup = cmp.Or(s.Cleanup, r.cleanupFailure)
		s.addBusy("", r.cleanupSince)
		for _, f := range r.failing {
			s.addFailure(f)
		}
	}
	return s, len(g.runs) > 0
}

func (s *Status) addBusy(key string, since time.Time) {
	if !since.IsZero() && (s.BusySince.IsZero() || since.Before(s.BusySince)) {
		s.BusyKey, s.BusySince = key, since
	}
}

// addFailure counts f, and keeps the oldest failures in the sample.
func (s *Status) addFailure(f Failure) {
	s.Failing++
	at, _ := slices.BinarySearchFunc(s.Sample, f, func(a, b Failure) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Key, b.Key))
	})
	s.Sample = slices.Insert(s.Sample, at, f)
	s.Sample = s.Sample[:min(len(s.Sample), sampleSize)]
}

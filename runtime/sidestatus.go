package fold

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/typedfold/fold/internal/fold/owners"
	"github.com/typedfold/fold/internal/fold/sidestate"
	"github.com/typedfold/fold/internal/machine"
	"github.com/typedfold/fold/runtime/kv"
)

// SideFailure is a failure of something that a node does besides following its bucket. Reads are not affected.
type SideFailure struct {
	// Part is "roster", "heartbeats", "permit", "export", "download", "settings", "mirror", "size" or "erase".
	Part string `json:"part"`
	// Failures is the number of attempts in a row that have failed, the first of them at Since.
	Since    time.Time `json:"since"`
	Failures int       `json:"failures"`
	// Error and Hint describe the last of them.
	Error string `json:"error"`
	Hint  string `json:"hint"`
}

// ExportStatus describes the artifacts of a node that was opened with the option Artifacts, as it last saw them.
type ExportStatus struct {
	// Newest and Revision describe the newest artifact of any node. They are zero if there is none.
	Newest   time.Time `json:"newest,omitzero"`
	Revision uint64    `json:"revision,string"`
	// AtRisk is true if a newer artifact has been due for longer than an export should take.
	AtRisk bool `json:"at_risk"`
	// Failures counts this node's consecutive failed rounds. Status.Side has the reason.
	Failures int `json:"failures"`
}

// ReportSide records the result of an attempt in Status.Side, and logs a change. A nil error ends the part's failure.
// It is for the packages of this module.
func (f *Fold) ReportSide(part string, err error) {
	part, err = f.side.Merge(part, err)
	switch {
	case err == nil:
		f.side.Succeeded(f.sink.log, part)
	case !errors.Is(err, context.Canceled) && !f.inOutage(err):
		f.side.Failed(f.sink.log, part, err, cmp.Or(sideHint(err), sidestate.DefaultHint(part, f.bucket)))
	}
}

// ReportArtifact sets Status.Export. created and revision describe the newest artifact, and are zero if there is none. due is
// true if some node should replace it now. It is for the packages of this module.
func (f *Fold) ReportArtifact(created time.Time, revision uint64, due bool) {
	f.side.SawArtifact(created, revision, due)
}

// keepHeartbeats keeps the heartbeat bucket's settings in line with those of b, from its first call until Close.
func (f *Fold) keepHeartbeats(b owners.Bucket) {
	f.keeping.Do(func() {
		stop := owners.Keep(b, func(err error) { f.ReportSide(sidestate.HeartbeatSettings, err) })
		if _, err := f.closeWith(stop); err != nil {
			stop()
		}
	})
}

// sideHint returns the hint of err, unless that is advice for the caller of a write.
func sideHint(err error) string {
	for ; err != nil; err = errors.Unwrap(err) {
		own, ok := err.(interface{ Is(error) bool })
		if ok && (own.Is(ErrOutcomeUnknown) || own.Is(kv.ErrConflict)) {
			continue
		}
		if _, hinted := err.(interface{ Hint() string }); hinted || errors.Unwrap(err) == nil {
			return Hint(err)
		}
	}
	return ""
}

// inOutage reports whether the fold can't reach its bucket, and err adds nothing to Status.WatchError.
func (f *Fold) inOutage(err error) bool {
	s := f.follower.Status()
	if s.Phase != machine.PhaseWaiting && s.Phase != machine.PhaseOpening {
		return false
	}
	hint := sideHint(err)
	return hint == "" || hint == Hint(s.WatchErr) || errors.Is(err, context.DeadlineExceeded)
}

// addSide sets s.Side and s.Export.
func (f *Fold) addSide(s *Status) {
	if a, ok := f.side.Artifact(); ok {
		s.Export = &ExportStatus{Newest: a.Created, Revision: a.Revision, AtRisk: a.Overdue(s.Store.DiskBytes)}
	}
	for _, p := range f.side.Failures() {
		if f.inOutage(p.Err) { // it failed before the fold noticed the outage
			continue
		}
		s.Side = append(s.Side, SideFailure{Part: p.Part, Since: p.Since, Failures: p.Count, Error: p.Err.Error(), Hint: p.Hint})
		if p.Part == sidestate.Export {
			s.Export = cmp.Or(s.Export, &ExportStatus{})
			s.Export.Failures = p.Count
		}
	}
}

package repair

import (
	"fmt"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// CandidateRefusal explains why an artifact was not restored.
type CandidateRefusal struct {
	// ID and Cursor identify the artifact.
	ID     string
	Cursor kv.Cursor
	Why    string
	// Err is the underlying error, if any.
	Err error
}

func (c CandidateRefusal) String() string {
	s := fmt.Sprintf("artifact %q at cursor %v %s", c.ID, c.Cursor, c.Why)
	if c.Err != nil {
		s += ": " + c.Err.Error()
	}
	return s
}

// RestoreRefusedError means that no artifact is usable for this fold. Nothing was changed. It wraps a *RefusedError and
// matches ErrRefused.
type RestoreRefusedError struct {
	Refused *RefusedError
	// Candidates lists the rejected artifacts in the source's order.
	Candidates []CandidateRefusal
}

func (e *RestoreRefusedError) Error() string { return e.Refused.Error() }

func (e *RestoreRefusedError) Unwrap() error { return e.Refused }

// Hint returns advice for the operator.
func (e *RestoreRefusedError) Hint() string { return e.Refused.Hint() }

const (
	hintImport = "replace the store with an export of a healthy node (fold export, fold import); " +
		"a node with fold.Artifacts, or another artifact source, does that by itself"
	hintExport = "publish an artifact from a healthy node with fold export, and fix the export pipeline, which must export again " +
		"before the bucket evicts the updates after the last artifact"
	hintNewNode  = "publish an artifact from a node that is caught up with fold export"
	hintContinue = "; or set Options.Repair.Mode to RepairContinue, as fold.Open does, to go on with unconfirmed rows"
	hintScope    = "export from a node whose scope covers this node's"
)

// refuseRestore returns the error for a restore without a usable candidate.
func (p *Repairer) refuseRestore(q Request, info kv.LogInfo, why []CandidateRefusal) *RestoreRefusedError {
	e := &RefusedError{Bucket: info.Bucket, Plan: protocol.PlanRestore, Cause: q.Cause, Cursor: q.Cursor, First: info.First, Last: info.Last, Err: q.Err}
	e.What = hintExport + hintContinue + p.orAdopt()
	if len(why) == 0 {
		e.Why = "the source has no artifact"
	} else {
		e.Why = "no usable artifact: " + join(why)
	}
	switch {
	case len(why) > 0 && all(why, whyScope):
		e.What = hintScope
	case q.Cursor.IsNone():
		e.What = hintNewNode + hintContinue + p.orAdopt()
	}
	return &RestoreRefusedError{Refused: e, Candidates: why}
}

func join(why []CandidateRefusal) string {
	texts := make([]string, len(why))
	for i, c := range why {
		texts[i] = c.String()
	}
	return strings.Join(texts, "; ")
}

func all(why []CandidateRefusal, begin string) bool {
	for _, c := range why {
		if !strings.HasPrefix(c.Why, begin) {
			return false
		}
	}
	return true
}

const whyScope = "does not cover"

// target holds the state of the fold and the log that an artifact is checked against.
type target struct {
	scope kv.Scope
	local protocol.Position
	log   protocol.LogBounds
}

func (p *Repairer) target(q Request, m Manifest, info kv.LogInfo) target {
	return target{
		scope: p.scope,
		local: protocol.Position{Log: q.Known.CreatedUnixNano, Revision: q.Cursor.Revision()},
		log:   eviction.BoundsAfter(m.Cursor, m.Log, info),
	}
}

// created returns the log's creation time in Unix nanoseconds, or 0 if unknown.
func created(info kv.LogInfo) int64 {
	if info.Created.IsZero() {
		return 0
	}
	return info.Created.UnixNano()
}

// check returns the reason why an artifact cannot be restored, or "" if it can. It checks the scope first, and records
// its decisions in r.
func (t target) check(m Manifest, r *Report) string {
	if m.Err != nil {
		return "can't be read"
	}
	covers := m.HasScope && m.Scope.Covers(t.scope)
	r.decide("scope_covers", fmt.Sprint(covers), "artifact", m.ID, "has_scope", m.HasScope, "artifact_scope", m.Scope.String(), "scope", t.scope.String())
	if !m.HasScope {
		return "has no key scope on record, so it may lack keys that were never deleted"
	}
	if !covers {
		return fmt.Sprintf("%s the node's scope %q: its scope is %q", whyScope, t.scope, m.Scope)
	}
	at := protocol.Position{Log: m.Log.CreatedUnixNano, Revision: m.Cursor.Revision()}
	if at.Log != 0 && t.log.Log != 0 && at.Log != t.log.Log {
		return fmt.Sprintf("belongs to another log: that one was created %s, this one %s", stamp(at.Log), stamp(t.log.Log))
	}
	ahead := protocol.RestoreAhead(at, t.local)
	r.decide("restore_ahead", fmt.Sprint(ahead), "artifact", m.ID, "artifact_log", at.Log, "artifact_revision", at.Revision,
		"local_log", t.local.Log, "local_revision", t.local.Revision)
	if !ahead {
		return fmt.Sprintf("is not ahead of the node's cursor %d", t.local.Revision)
	}
	allowed := protocol.RestoreAllowed(at, t.local, t.log)
	r.decide("restore_allowed", fmt.Sprint(allowed), "artifact", m.ID, "artifact_log", at.Log, "artifact_revision", at.Revision,
		"local_log", t.local.Log, "local_revision", t.local.Revision, "log", t.log.Log, "first", t.log.First, "last", t.log.Last)
	switch {
	case allowed:
		return ""
	case at.Revision > t.log.Last:
		return fmt.Sprintf("is beyond the bucket's end at revision %d: the bucket lost writes or was re-created", t.log.Last)
	}
	return fmt.Sprintf("is outside the bucket's retention window, which starts at revision %d: a resume from it would have a gap", t.log.First)
}

func stamp(unixNano int64) string { return time.Unix(0, unixNano).UTC().Format(time.RFC3339Nano) }

// verifyFetched returns the manifest derived from a fetched artifact's contents. If they differ from m, it also returns
// the reason to reject the artifact.
func verifyFetched(m Manifest, a Artifact, snap store.Snapshot, name string) (Manifest, string, error) {
	fetched := a.Manifest()
	fetched.ID = m.ID
	if c := snap.Cursor(); c != m.Cursor || fetched.Cursor != c {
		return fetched, fmt.Sprintf("arrived with cursor %v", c), nil
	}
	if fetched.HasScope != m.HasScope || fetched.Scope.String() != m.Scope.String() {
		return fetched, fmt.Sprintf("arrived with scope %q, expected %q", fetched.Scope, m.Scope), nil
	}
	facts, err := layout.ReadFacts(snap, snap.Cursor())
	if err != nil {
		return fetched, "", err
	}
	if facts.Bucket != "" && facts.Bucket != name { // slipstream records no bucket
		return fetched, fmt.Sprintf("belongs to bucket %q, expected %q", facts.Bucket, name), nil
	}
	if facts.Scope != nil && string(facts.Scope) != fetched.Scope.String() {
		return fetched, fmt.Sprintf("arrived with a store of scope %q, expected %q", facts.Scope, fetched.Scope), nil
	}
	log := facts.Log
	if was := fetched.Log.CreatedUnixNano; was != 0 && log.CreatedUnixNano != 0 && was != log.CreatedUnixNano ||
		m.Log.CreatedUnixNano != was {
		return fetched, fmt.Sprintf("arrived from a log created %s, expected %s", stamp(log.CreatedUnixNano), stamp(m.Log.CreatedUnixNano)), nil
	}
	if log.CreatedUnixNano != 0 {
		fetched.Log = log
	}
	fetched.Owed = facts.Audit.Add(fetched.Owed.Why, fetched.Owed.At)
	return fetched, "", nil
}

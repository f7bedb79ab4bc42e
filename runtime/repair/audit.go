package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// AuditRequest describes a running fold and its pending audit.
type AuditRequest struct {
	Cursor kv.Cursor
	Known  kv.LogIdentity
	Owed   kv.PendingAudit
	// WaitApplied waits until the fold has applied everything up to a revision.
	WaitApplied func(ctx context.Context, revision uint64) error
}

// AuditOutcome is the result of an audit.
type AuditOutcome struct {
	Plan protocol.AuditPlan
	// Before is the log's last revision when the listing began. Audits pending up to it are resolved.
	Before uint64
}

// ErrArtifactInvalid means that an artifact failed verification.
var ErrArtifactInvalid = errors.New("artifact invalid")

// errUnproven means that a listing cannot resolve the pending audit.
var errUnproven = errors.New("listing is not authoritative")

// Audit compares a running fold with a listing of its bucket, and deletes the rows whose delete markers the fold
// missed. If a second pass confirms a contradiction, it returns a *kv.LogChangedError: the log was rewound or the fold
// missed a write, and a repair is needed. If the outcome's plan is AuditUnproven, nothing was changed.
func (p *Repairer) Audit(ctx context.Context, q AuditRequest, r *Report) (AuditOutcome, error) {
	*r = Report{Cause: "audit of " + q.Owed.String(), Scope: p.scope.String(), Cursor: q.Cursor.String(), Began: time.Now()}
	blank := *r
	out, err := p.audit(ctx, q, r)
	if isLogChanged(err) { // one replica's listing or read is no proof, and a new listing needs a quorum
		blank.Evicted = r.Evicted
		*r = blank
		out, err = p.audit(ctx, q, r)
	}
	p.at.leave()
	r.end(Outcome{Cursor: q.Cursor}, err, time.Now())
	if err != nil {
		return AuditOutcome{}, fmt.Errorf("audit (%v): %w", q.Owed, err)
	}
	return out, nil
}

func (p *Repairer) audit(ctx context.Context, q AuditRequest, r *Report) (AuditOutcome, error) {
	info, err := p.log.Info(ctx)
	if err != nil {
		return AuditOutcome{}, fmt.Errorf("read the log's settings: %w", err)
	}
	r.saw(info)
	if err := sameLog(q, info); err != nil {
		return AuditOutcome{}, cmp.Or(p.confirmChanged(ctx, q.Cursor, q.Known), err)
	}
	retention := info.Retention.Protocol()
	r.Evicted = protocol.HasEvicted(retention)
	q.Cursor.SeenEvicting = q.Cursor.SeenEvicting || r.Evicted
	truth := protocol.ListingTruth(retention, q.Cursor.SeenEvicting)
	plan := protocol.PlanAudit(q.Owed.Why != 0, truth)
	r.Plan = "audit: " + plan.String()
	r.decide("plan_audit", plan.String(), "owed", q.Owed.String(), "truth", truth.String(), "evicts", retention.Evicts, "known", retention.Known,
		"first", retention.First, "seen_evicting", q.Cursor.SeenEvicting)
	if plan != protocol.AuditList {
		return AuditOutcome{Plan: plan}, nil
	}
	a := &auditRun{p: p, q: q, r: r, stale: newSpill(p.o.Scratch), suspects: newSpill(p.o.Scratch)}
	err = errors.Join(a.run(ctx, info), a.stale.close(), a.suspects.close())
	if errors.Is(err, errUnproven) {
		r.Plan = "audit: " + protocol.AuditUnproven.String()
		return AuditOutcome{Plan: protocol.AuditUnproven}, nil
	}
	return AuditOutcome{Plan: plan, Before: info.Last}, err
}

// sameLog returns a *kv.LogChangedError if the fold's cursor does not belong to the log.
func sameLog(q AuditRequest, info kv.LogInfo) error {
	answer := protocol.LogIsSame(protocol.LogSeen{NotedCreated: q.Known.CreatedUnixNano, Created: created(info), Cursor: q.Cursor.Revision(), Last: info.Last})
	if answer == protocol.LogReplaced || answer == protocol.LogRewound {
		return logChanged(q, info, answer == protocol.LogReplaced)
	}
	return nil
}

func logChanged(q AuditRequest, info kv.LogInfo, replaced bool) error {
	return &kv.LogChangedError{Bucket: info.Bucket, Replaced: replaced, Cursor: q.Cursor, Last: info.Last,
		NotedCreated: time.Unix(0, q.Known.CreatedUnixNano), Created: info.Created}
}

// auditRun is the state of one audit with the plan AuditList.
type auditRun struct {
	p *Repairer
	q AuditRequest
	r *Report

	stale, suspects *spill
	unsure          uint64 // stale keys that must be read before they are deleted
	contradicts     uint64
	contradiction   error  // the first one
	applied         uint64 // the cursor of the compared snapshot
}

func (a *auditRun) run(ctx context.Context, info kv.LogInfo) error {
	first, err := a.p.list(ctx, created(info), info, a.check)
	if err != nil {
		return err
	}
	a.p.at.enter(stageWaiting)
	if err := a.q.WaitApplied(ctx, first.after.Last); err != nil {
		return errors.Join(fmt.Errorf("wait for revision %d: %w", first.after.Last, err), first.keys.close())
	}
	if err := a.compare(ctx, first); err != nil {
		return err
	}
	a.r.decide("audit_key", fmt.Sprintf("%d stale, %d suspect, %d contradict", a.stale.len(), a.suspects.len(), a.contradicts),
		"before", first.before.Last, "after", first.after.Last, "applied", a.applied, "unsure", a.unsure)
	if a.contradicts == 0 {
		if err := a.readSuspects(ctx, first.after); err != nil {
			return err
		}
	}
	if a.contradiction != nil {
		return a.contradiction
	}
	gone, err := a.p.confirm(ctx, a.stale, first, a.r, a.check)
	if err != nil {
		return err
	}
	return errors.Join(a.p.delete(ctx, gone, a.r), gone.close())
}

func (a *auditRun) check(l *listing) error {
	if l.truth(&a.q.Cursor, a.r) != protocol.TruthYes {
		return errUnproven
	}
	return nil
}

// compare classifies each key of the fold and of the listing.
func (a *auditRun) compare(ctx context.Context, l *listing) (err error) {
	snap, err := a.p.fold.Snapshot()
	if err != nil {
		return errors.Join(fmt.Errorf("read the fold: %w", err), l.keys.close())
	}
	defer func() { err = errors.Join(err, snap.Close()) }()
	a.applied = snap.Cursor().Revision()
	return a.p.walk(ctx, snap, l, a.r, func(k pair) error { return a.key(l, k) })
}

func (a *auditRun) key(l *listing, k pair) error {
	seen := protocol.AuditSeen{Before: l.before.Last, After: l.after.Last, Row: k.row.Seq(), HasRow: k.hasRow, RowTime: k.rowNano, ListedTime: k.nano}
	if seen.Row > a.applied {
		seen.Row = 0 // the row predates an adoption, so its revision belongs to another log
	}
	if k.listed {
		if seen.Listed = k.seq; k.seq == 0 {
			return fmt.Errorf("key %q is listed without a revision", store.NATSKey(dataKey(k.key)))
		}
	}
	switch protocol.AuditKey(seen) {
	case protocol.AuditStale:
		return a.stale.add(k.key, k.row, 0)
	case protocol.AuditUnsure:
		a.unsure++
		return a.stale.add(k.key, k.row, flagUnsure)
	case protocol.AuditSuspect:
		return a.suspects.add(k.key, k.row, 0)
	case protocol.AuditContradicts:
		a.contradicts++
		if a.contradiction == nil {
			a.contradiction = fmt.Errorf("key %q: the fold has revision %d and the bucket lists revision %d, both from before revision %d: %w",
				store.NATSKey(dataKey(k.key)), seen.Row, seen.Listed, l.after.Last, logChanged(a.q, l.after, false))
		}
	}
	return nil
}

// readSuspects reads the last message of each suspect key, and stops at the first value that the fold has missed.
func (a *auditRun) readSuspects(ctx context.Context, info kv.LogInfo) error {
	keys, err := a.suspects.read()
	if err != nil {
		return err
	}
	for keys.next() {
		key := store.NATSKey(dataKey(keys.key))
		e, value, err := a.p.lastMessage(ctx, key)
		if err != nil {
			return err
		}
		last := e.Version.Seq()
		if protocol.SuspectIsMissing(value, last, a.applied) && len(e.Value) == 0 && keys.version.IsUnknown() {
			return &EmptyValueError{Bucket: info.Bucket, Key: key, Revision: last}
		}
		if protocol.SuspectIsMissing(value, last, a.applied) {
			a.r.decide("suspect_is_missing", "true", "last", last, "applied", a.applied)
			a.contradiction = fmt.Errorf("key %q: the bucket has a value of revision %d, and the fold, which has applied revision %d, has revision %d: %w",
				key, last, a.applied, keys.version.Seq(), logChanged(a.q, info, false))
			return nil
		}
	}
	return keys.err
}

// lastMessage returns the key's last message, if any, and whether it is a value.
func (p *Repairer) lastMessage(ctx context.Context, key string) (e kv.Entry, value bool, err error) {
	e, err = p.log.Entry(ctx, key)
	switch {
	case errors.Is(err, kv.ErrKeyNotFound):
		return kv.Entry{}, false, nil
	case err != nil:
		return kv.Entry{}, false, fmt.Errorf("read the last message of a key: %w", err)
	}
	return e, !e.IsTombstone(), nil
}

// EmptyValueError fails an audit that finds an empty value for which the fold has no row. The usual cause is a store
// written by a reader that treats empty values as deletes. The fold keeps running and the audit stays pending.
type EmptyValueError struct {
	Bucket, Key string
	Revision    uint64
}

func (e *EmptyValueError) Error() string {
	return fmt.Sprintf("bucket %q: key %q has an empty value at revision %d and no row in the fold; %s", e.Bucket, e.Key, e.Revision, e.Hint())
}

// Hint returns advice for the operator.
func (e *EmptyValueError) Hint() string {
	return "if slipstream writes this bucket, set BucketConfig.EmptyPut to natskv.EmptyPutIsTombstone; otherwise start with an empty store directory"
}

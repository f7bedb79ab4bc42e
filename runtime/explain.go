package runtime

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/follow/kept"
	kvbucket "github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// ExplainOptions configure [Explain].
type ExplainOptions struct {
	// Repair holds the options that the fold will be started with.
	Repair RepairOptions
	// Audit adds a dry run of an audit if the fold would resume.
	Audit bool
}

// Verdict is what a fold would do about its cursor at its next start.
type Verdict string

const (
	// WouldResume means that the watch can resume at the cursor.
	WouldResume Verdict = "resume"
	// WouldBegin means that there is no cursor and no need for a repair: the fold would read all current values.
	WouldBegin Verdict = "begin"
	// WouldRepair means that the fold would run a repair first.
	WouldRepair Verdict = "repair"
	// WouldRefuse means that no repair is provably safe: the fold would stop and keep serving reads.
	WouldRefuse Verdict = "refuse"
)

// AuditVerdict is the result that an audit would have.
type AuditVerdict string

const (
	// AuditNone means that no audit is pending.
	AuditNone AuditVerdict = "none"
	// AuditSettles means that the audit would succeed, deleting the rows that its report counts.
	AuditSettles AuditVerdict = "settle"
	// AuditUnproven means that the bucket's listing may be incomplete, so only a peer's rows clear the pending audit.
	AuditUnproven AuditVerdict = "unproven"
	// AuditBehind means that the bucket is ahead of the store, so only a running fold can be audited.
	AuditBehind AuditVerdict = "behind"
	// AuditContradicts means that the store contradicts the bucket. A repair would follow, as for a rewound log.
	AuditContradicts AuditVerdict = "contradict"
)

// Explanation is what a stopped fold's next start would do about its cursor, and why. In its JSON form revisions are
// decimal strings, and fields are only ever added.
type Explanation struct {
	Bucket string `json:"bucket"`
	Scope  string `json:"scope"`
	// Cursor is the store's cursor, or 0. SeenEvicting is true if the bucket was ever seen to evict current values.
	Cursor       uint64 `json:"cursor,string"`
	SeenEvicting bool   `json:"seen_evicting"`
	// First and Last are the log's bounds.
	First   uint64  `json:"first,string"`
	Last    uint64  `json:"last,string"`
	Verdict Verdict `json:"verdict"`
	// Cause is why the fold would not resume, and Reason the error from opening the watch.
	Cause  string `json:"cause,omitempty"`
	Reason string `json:"reason,omitempty"`
	// Refusal is set under WouldRefuse.
	Refusal *Refusal `json:"refusal,omitempty"`
	// Repair reports the plan and the changes that it would make; nil under WouldResume.
	Repair *RepairReport `json:"repair,omitempty"`
	// Owed is the audit that is pending now, and ThenOwed the one pending after the next start. Each is nil if there is none.
	Owed     *PendingAudit `json:"owed,omitempty"`
	ThenOwed *PendingAudit `json:"then_owed,omitempty"`
	// MayOwe reports that catching up may require an audit: the bucket is ahead of the cursor and can lose delete markers.
	// The fold finds out by reading the new revisions, and schedules an audit if one is missing.
	MayOwe bool `json:"may_owe,omitempty"`
	// Audit is set when it was asked for and the fold would resume.
	Audit *ExplainedAudit `json:"audit,omitempty"`
}

// Refusal is why a repair would be refused, with advice for the operator.
type Refusal struct {
	Error string `json:"error"`
	Hint  string `json:"hint,omitempty"`
}

// PendingAudit describes a pending audit.
type PendingAudit struct {
	// Why is "identity", "markers" and "listing", joined by "+"; see Status.Owed.
	Why string `json:"why"`
	// UpTo is the latest revision up to which something may have been missed.
	UpTo uint64 `json:"up_to,string"`
}

// ExplainedAudit is the result of an audit's dry run.
type ExplainedAudit struct {
	Verdict AuditVerdict `json:"verdict"`
	// Reason is set under AuditBehind and AuditContradicts.
	Reason string `json:"reason,omitempty"`
	// Report is nil if the audit could not run.
	Report *RepairReport `json:"report,omitempty"`
}

// Explain reports whether a stopped fold would resume, repair or refuse at its next start. It writes neither to the
// bucket nor to the store, which may be read-only, and uses the scope and log identity recorded in the store. A repair
// runs in full, listings and artifacts included, but its changes are only counted.
//
// The caller closes the store. Get the bucket from natskv.Bind: one that is opened lazily would be created by the first
// request. The error is a [*BucketError] for a store of another bucket; errors of the server or the store may be temporary.
func Explain(ctx context.Context, bucket Bucket, s Store, o ExplainOptions) (*Explanation, error) {
	if err := o.Repair.Validate(); err != nil {
		return nil, fmt.Errorf("explain: option Repair: %w", err)
	}
	x, err := newExplainer(bucket, s, o)
	if err == nil {
		err = x.run(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("explain: %w", err)
	}
	return &x.Explanation, nil
}

// explainer gathers one explanation.
type explainer struct {
	Explanation
	bucket  Bucket
	store   Store
	o       ExplainOptions
	scope   kv.Scope
	cursor  kv.Cursor
	known   kv.LogIdentity
	pending kv.PendingAudit
	tables  repair.Tables
}

func newExplainer(bucket Bucket, s Store, o ExplainOptions) (*explainer, error) {
	x := &explainer{bucket: bucket, store: s, o: o, cursor: s.Cursor()}
	facts, err := layout.ReadFacts(s, x.cursor)
	if err != nil {
		return nil, err
	}
	if facts.Bucket != "" && facts.Bucket != bucket.Name() {
		return nil, &BucketError{What: "store " + s.Info().Path, Has: facts.Bucket, Want: bucket.Name(), hint: hintStore}
	}
	if facts.Scope != nil {
		if x.scope, err = kv.ParseScope(string(facts.Scope)); err != nil {
			return nil, fmt.Errorf("%w: scope: %w", store.ErrCorrupt, err)
		}
	}
	x.known, x.pending = facts.Log, facts.Audit
	if facts.Mirror {
		x.tables = repair.Tables{Mirror: true, Kind: func(string) protocol.RowKind { return protocol.RowMirrored }}
	} else if len(facts.Dropped) > 0 {
		x.tables.Kind = func(key string) protocol.RowKind {
			if slices.ContainsFunc(facts.Dropped, func(pattern string) bool { return kept.Matches(pattern, key) }) {
				return protocol.RowMirrored
			}
			return protocol.RowKept
		}
	}
	x.o.Repair.AdoptNewLog = o.Repair.AdoptNewLog || facts.Transient // such rows need no permit
	if err := follower.RecallTTLs(s, kvbucket.SeenTTLOf(bucket)); err != nil {
		return nil, err
	}
	if facts.Expired == layout.ExpiredGone {
		record, err := store.Meta(s, layout.MetaBoundedTo)
		if err != nil {
			return nil, err
		}
		x.tables.OnlyTTLs = func(log kv.LogInfo) (uint64, bool) {
			if !eviction.Of(log.Retention).OnlyByTTL() {
				return math.MaxUint64, false
			}
			return layout.ParseBoundedTo(string(record)).Revision, true
		}
	}
	x.Bucket, x.Scope = bucket.Name(), x.scope.String()
	x.Cursor, x.SeenEvicting = x.cursor.Revision(), x.cursor.SeenEvicting
	x.Owed = describeAudit(x.pending)
	return x, nil
}

func describeAudit(o kv.PendingAudit) *PendingAudit {
	if o.Why == 0 {
		return nil
	}
	return &PendingAudit{Why: o.Why.String(), UpTo: o.At}
}

func (x *explainer) run(ctx context.Context) error {
	info, err := x.bucket.Info(ctx)
	if err != nil {
		return err
	}
	x.First, x.Last = info.First, info.Last
	if x.cursor.IsNone() {
		return x.repair(ctx, repair.Request{Cause: protocol.CauseNoCursor})
	}
	info, err = x.open(ctx)
	if err != nil {
		cause, known := causeOf(err)
		if !known {
			return err
		}
		x.Reason = err.Error()
		return x.repair(ctx, repair.Request{Cause: cause, Err: err})
	}
	x.Verdict, x.First, x.Last = WouldResume, info.First, info.Last
	pending := x.pending.Add(follower.OpenedInput(info, x.cursor, 0).AuditReasons, info.Last)
	x.ThenOwed = describeAudit(pending)
	x.MayOwe = protocol.GapNeedsAudit(protocol.Gap{
		Missing: x.cursor.Revision() < info.Last, Markers: protocol.MarkersCanVanish(info.Markers, 0),
	})
	if x.o.Audit {
		return x.audit(ctx, pending)
	}
	return nil
}

// open checks that a watch can resume at the cursor, and returns that watch's view of the log.
func (x *explainer) open(ctx context.Context) (kv.LogInfo, error) {
	w, err := x.bucket.Open(ctx, kv.OpenRequest{Scope: x.scope, After: x.cursor, Known: x.known, OnGap: follower.OnGap(x.o.Repair.Mode, x.tables)})
	if err != nil {
		return kv.LogInfo{}, err
	}
	defer follower.CloseWatch(ctx, w)
	return w.Info(), nil
}

// causeOf returns the repair cause for a watch's error, or false if the error may be temporary.
func causeOf(err error) (protocol.Cause, bool) {
	switch {
	case errors.Is(err, kv.ErrCursorExpired):
		return protocol.CauseExpired, true
	case errors.Is(err, kv.ErrLogReplaced):
		return protocol.CauseReplaced, true
	case errors.Is(err, kv.ErrLogRewound):
		return protocol.CauseRewound, true
	}
	return 0, false
}

func (x *explainer) repair(ctx context.Context, q repair.Request) error {
	q.Cursor, q.Known, q.Owed, q.Tables = x.cursor, x.known, x.pending, x.tables
	x.Cause, x.Repair = q.Cause.String(), &RepairReport{}
	out, err := x.repairer().Repair(ctx, q, x.Repair)
	switch {
	case errors.Is(err, repair.ErrRefused):
		x.Verdict, x.Refusal, x.ThenOwed = WouldRefuse, &Refusal{Error: err.Error(), Hint: Hint(err)}, x.Owed
		return nil
	case err != nil:
		return err
	}
	x.Verdict = WouldRepair
	if x.Repair.Plan == "" {
		x.Verdict = WouldBegin
	}
	if out.Relist {
		info, err := x.bucket.Info(ctx)
		if err != nil {
			return err
		}
		why := follower.OpenedInput(info, kv.Cursor{}, out.Listed).AuditReasons
		out.Owed = out.Owed.Add(follower.Doubts(x.tables, info, why), info.Last)
	}
	x.ThenOwed = describeAudit(out.Owed)
	return nil
}

func (x *explainer) repairer() *repair.Repairer {
	return repair.New(x.bucket, x.store, dryFolder{}, x.scope, x.o.Repair)
}

// dryFolder discards changes. A stopped fold's rows do not change meanwhile, so a real repair would apply them all.
type dryFolder struct{}

func (dryFolder) Fold(ctx context.Context, _ []repair.Change) error { return ctx.Err() }

// behindError ends the dry run of an audit: a stopped fold applies nothing more.
type behindError struct{ cursor, last uint64 }

func (e *behindError) Error() string {
	return fmt.Sprintf("the node is stopped at revision %d and the bucket is at revision %d, "+
		"so only a running node can be audited", e.cursor, e.last)
}

func (x *explainer) audit(ctx context.Context, pending kv.PendingAudit) error {
	wait := func(_ context.Context, rev uint64) error {
		if at := x.cursor.Revision(); at < rev {
			return &behindError{cursor: at, last: rev}
		}
		return nil
	}
	if err := wait(ctx, x.Last); err != nil && (pending.Why != 0 || x.MayOwe) {
		x.Audit = &ExplainedAudit{Verdict: AuditBehind, Reason: err.Error()}
		return nil
	}
	x.Audit = &ExplainedAudit{Report: &RepairReport{}}
	q := repair.AuditRequest{Cursor: x.cursor, Known: x.known, Owed: pending, WaitApplied: wait, Tables: x.tables}
	out, err := x.repairer().Audit(ctx, q, x.Audit.Report)
	var behind *behindError
	switch {
	case errors.As(err, &behind):
		x.Audit = &ExplainedAudit{Verdict: AuditBehind, Reason: behind.Error()}
	case errors.Is(err, kv.ErrLogReplaced), errors.Is(err, kv.ErrLogRewound):
		x.Audit.Verdict, x.Audit.Reason = AuditContradicts, err.Error()
	case err != nil:
		return err
	default:
		x.Audit.Verdict = auditVerdict(out.Plan)
	}
	return nil
}

func auditVerdict(p protocol.AuditPlan) AuditVerdict {
	switch p {
	case protocol.AuditNone:
		return AuditNone
	case protocol.AuditUnproven:
		return AuditUnproven
	}
	return AuditSettles
}

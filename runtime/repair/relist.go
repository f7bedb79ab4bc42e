package repair

import (
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// errOtherPlan means that the state of the log after a listing requires a different repair.
var errOtherPlan = errors.New("the plan has changed")

// relist deletes the rows that the bucket does not list. The fold then reads all current values again. Retention is
// checked after each listing, and the plan changes if a re-list is no longer allowed.
func (p *Repairer) relist(ctx context.Context, q Request, info kv.LogInfo, r *Report) (Outcome, error) {
	truth, plan, after := protocol.TruthUnknown, protocol.PlanRelist, info
	err := p.deleteUnlisted(ctx, info, r, func(l *listing) error {
		after = l.after
		truth = l.truth(&q.Cursor, r)
		plan = protocol.PlanRepair(protocol.PlanInput{Cause: q.Cause, Mode: p.o.Mode, Source: p.o.Source != nil, Adopt: p.o.AdoptNewLog, Truth: truth})
		if plan != protocol.PlanRelist {
			return errOtherPlan
		}
		return nil
	})
	switch {
	case errors.Is(err, errOtherPlan) && plan == protocol.PlanRestore:
		r.plan(plan)
		return p.restore(ctx, q, after, r)
	case errors.Is(err, errOtherPlan):
		r.plan(plan)
		return Outcome{}, p.refuse(plan, q, after)
	case err != nil:
		return Outcome{}, err
	}
	out := Outcome{Cursor: q.Cursor, Known: q.Known, Owed: q.Owed, Relist: true, Listed: info.Last}
	if out.Known.CreatedUnixNano == 0 { // tie the re-list to the log that the rows were compared with
		out.Known.CreatedUnixNano = created(after)
	}
	if q.Owed.Why != 0 {
		settled := truth == protocol.TruthYes && protocol.AuditSettles(info.Last, q.Owed.At)
		r.decide("audit_settles", fmt.Sprint(settled), "owed", q.Owed.String(), "before", info.Last, "truth", truth.String())
		if settled {
			out.Owed = kv.PendingAudit{}
		}
	}
	return out, nil
}

// adopt makes the fold match the listing of a changed log, even if that log has evicted values.
func (p *Repairer) adopt(ctx context.Context, q Request, info kv.LogInfo, r *Report) (Outcome, error) {
	after, agedOut := info, false
	err := p.deleteUnlisted(ctx, info, r, func(l *listing) error {
		after, agedOut = l.after, agedOut || l.agedOut
		return nil
	})
	if err != nil {
		return Outcome{}, err
	}
	retention := after.Retention.Protocol()
	out := Outcome{Known: kv.LogIdentity{CreatedUnixNano: created(after)}, Relist: true, Listed: info.Last}
	r.Evicted = r.Evicted || protocol.HasEvicted(retention) || agedOut
	out.Cursor.SeenEvicting = q.Cursor.SeenEvicting || r.Evicted
	truth := protocol.ListingTruth(retention, agedOut)
	r.decide("listing_truth", truth.String(), "evicts", retention.Evicts, "known", retention.Known, "first", retention.First,
		"listed_aged_out", agedOut, "when", "of the new log")
	if truth != protocol.TruthYes {
		out.Owed = out.Owed.Add(kv.AuditListing, after.Last)
	}
	return out, nil
}

// deleteUnlisted deletes the rows in scope that have no value in the bucket, once the comparison is complete.
func (p *Repairer) deleteUnlisted(ctx context.Context, info kv.LogInfo, r *Report, check func(*listing) error) (err error) {
	first, err := p.list(ctx, created(info), info, check)
	if err != nil {
		return err
	}
	stale := newSpill(p.o.Scratch)
	defer func() { err = errors.Join(err, stale.close()) }()
	if err := p.unlisted(ctx, first, stale, r); err != nil {
		return err
	}
	gone, err := p.confirm(ctx, stale, first, r, check)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, gone.close()) }()
	return p.delete(ctx, gone, r)
}

// unlisted adds to stale the rows that have no value in the listing.
func (p *Repairer) unlisted(ctx context.Context, l *listing, stale *spill, r *Report) (err error) {
	snap, err := p.fold.Snapshot()
	if err != nil {
		return errors.Join(fmt.Errorf("read the fold: %w", err), l.keys.close())
	}
	defer func() { err = errors.Join(err, snap.Close()) }()
	return p.walk(ctx, snap, l, r, func(k pair) error {
		if !k.hasRow || k.listed {
			return nil
		}
		return stale.add(k.key, k.row, 0)
	})
}

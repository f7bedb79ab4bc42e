package runtime

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/fold/projection"
	"github.com/typedfold/fold/internal/follow/badrow"
	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/follow/start"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// recovery is the part of a start that gets past a stored row on which the program fails. See badrow.BeginStart.
type recovery struct {
	enabled bool
	plan    badrow.StartPlan
	// log is the bucket's state, if it was asked for and NATS has answered. The fold then catches up before Start returns.
	log *kv.LogInfo
	// ahead has the revisions of the values that Load hooks got from the bucket, by key. It is 0 for a removed row.
	// It is 0 too for a row that the functions of Follow went without.
	ahead map[string]uint64
}

// startRecovering is start for a fold that keeps retrying.
func (b *Builder) startRecovering(ctx context.Context) (*Fold, error) {
	record := badrow.BeginStart(b.store.Info().Path)
	b.recovery = recovery{enabled: true, plan: record.Before.Plan(), ahead: map[string]uint64{}}
	if b.recovery.plan.Guard && badrow.Answers(ctx, b.bucket) == nil {
		b.reachLog(ctx)
	}
	f, err := b.start(ctx)
	if err != nil {
		record.Failed()
		if cause := ctx.Err(); cause != nil && !errors.Is(err, cause) { // see followContext
			err = fmt.Errorf("%w: %w", cause, err)
		}
		return nil, err
	}
	_ = f.OnClose(func() { record.End(record.Before.Closing(f.follower.Status().Hydrated)) }) // nobody else has f yet
	if err := b.recovery.catchUp(ctx, f); err != nil {
		if !f.follower.Status().Hydrated {
			record.Failed()
		}
		return nil, errors.Join(fmt.Errorf("start the node of bucket %q: %w", b.name, err), f.Close())
	}
	b.recovery = recovery{}
	record.Started()
	from := f.follower.Status().Cursor.Revision()
	go func() { // ends with the fold
		follows := func(s *follower.Status) (bool, error) { return s.Hydrated || s.Cursor.Revision() > from, nil }
		if f.follower.WaitFor(context.WithoutCancel(ctx), 0, follows) == nil {
			record.Followed()
		}
	}()
	return f, nil
}

// reachLog reports whether the store has rows to correct, and NATS answers in time.
func (b *Builder) reachLog(ctx context.Context) bool {
	if b.recovery.log != nil || b.store.Cursor().IsNone() {
		return b.recovery.log != nil
	}
	if lazy := capability.OfBucket(b.bucket).Lazy; lazy != nil {
		lazy.MustExist() // the question must not create a bucket that was lost
	}
	if info, ok := badrow.Reach(ctx, b.bucket); ok {
		b.recovery.log = &info
	}
	return b.recovery.log != nil
}

// runLoad calls the table's Load hook with the stored rows. If that fails and the bucket has changed some of them, it calls the
// hook again with those changes. Apply still gets them, as after any crash.
func (b *Builder) runLoad(ctx context.Context, t *table, timer *follower.CallTimer) error {
	if t.hooks.load == nil {
		return nil
	}
	snap, err := b.store.Snapshot()
	if err != nil {
		return fmt.Errorf("load table %s: %w", t.Name, err)
	}
	defer func() { _ = snap.Close() }()
	if b.recovery.plan.Guard && b.recovery.log != nil {
		if ops, err := b.corrections(ctx, t, snap, b.recovery.ahead); err == nil {
			return t.callLoad(ctx, projection.Overlay(snap, ops), timer)
		}
	}
	failure := t.callLoad(ctx, snap, timer)
	if failure == nil || !b.recovery.enabled || errors.Is(failure, store.ErrCorrupt) || !b.reachLog(ctx) {
		return failure
	}
	ops, err := b.corrections(ctx, t, snap, b.recovery.ahead)
	if err != nil {
		return errors.Join(failure, fmt.Errorf("read newer rows from the bucket: %w", err))
	}
	if len(ops) == 0 {
		return failure
	}
	b.o.Logger.Warn("fold: the Load hook failed; calling it again with the bucket's newer rows", "bucket", b.name, "rows", len(ops), "err", failure)
	return t.callLoad(ctx, projection.Overlay(snap, ops), timer)
}

// callLoad calls the Load hook with the table's rows in g.
func (t *table) callLoad(ctx context.Context, g store.Getter, timer *follower.CallTimer) error {
	rows := (&view{t: t, snap: g}).all(ctx)
	rows.leftAt = new(atomic.Pointer[string])
	timer.Start(follower.CallHook)
	timer.SetTable(t.Name)
	defer timer.Stop()
	err := callHook(t.Name, 0, 0, func() error { return t.hooks.load(ctx, rows) })
	if e, ok := errors.AsType[*HookError](err); ok {
		e.load, e.Err = true, t.scrubLoad(ctx, g, e.Err)
		if key := rows.leftAt.Load(); key != nil {
			e.keys = &[]string{*key}
		}
	}
	return err
}

// describeTable returns what package badrow needs to compare a table's rows in snap with the bucket.
func (b *Builder) describeTable(t *table, snap store.Snapshot) (badrow.Table, error) {
	info, cursor := b.recovery.log, snap.Cursor()
	facts, err := layout.ReadFacts(snap, cursor)
	if err != nil {
		return badrow.Table{}, err
	}
	hasAllRows := eviction.HasAllRows(info.Retention, cursor, facts.Expired == layout.ExpiredGone)
	audited := b.o.Repair.AuditEvery >= 0 && hasAllRows
	d := badrow.Table{
		Scope: b.o.Scope, Bounds: t.Bounds(t.Schema.Prefix()), Owns: t.owns,
		Drops: t.drops(), AbsenceRemoves: t.drops() || audited, After: cursor.Revision(),
	}
	if d.Scope.IsAll() && !t.Schema.Singleton() {
		d.Scope, _ = kv.Prefixes(t.Schema.Prefix()) // after an error it is all keys
	}
	known, err := layout.Log(snap)
	replaced := known.CreatedUnixNano != info.Created.UnixNano()
	switch {
	case err != nil, !replaced && info.Last >= d.After:
		return d, err
	case b.mayAdopt():
		d.After, d.AbsenceRemoves = 0, true
		return d, nil
	case replaced:
		return d, ErrLogReplaced
	}
	return d, ErrLogRewound
}

// checkMirrorReached returns an error if the bucket is a mirror that the fold will wait for. It has no newer rows then.
func (b *Builder) checkMirrorReached(ctx context.Context, snap store.Snapshot) error {
	if log := b.recovery.log; !log.Mirror || log.Last >= snap.Cursor().Revision() {
		return nil
	}
	known, err := layout.Log(snap)
	if err != nil {
		return err
	}
	w, err := b.bucket.Open(ctx, kv.OpenRequest{Scope: b.o.Scope, After: snap.Cursor(), Known: known})
	if err == nil { // it has caught up meanwhile
		follower.CloseWatch(ctx, w)
		b.recovery.log = new(w.Info())
	}
	if errors.Is(err, ErrLogReplaced) || errors.Is(err, ErrLogRewound) {
		return nil
	}
	return err
}

// mayAdopt reports whether the fold is likely to follow a changed log. If it then does not, checkAhead fails the start.
func (b *Builder) mayAdopt() bool {
	permit, _ := repair.ReadPermit(b.store.Info().Path) // an unreadable one permits nothing
	return b.o.Repair.AdoptNewLog || permit != repair.Permit{} || !slices.ContainsFunc(b.tables, (*table).hasKeptRows)
}

// corrections returns the ops that give a table's rows in snap the bucket's current values.
// It adds their revisions to newer, in the form of recovery.ahead.
func (b *Builder) corrections(
	ctx context.Context, t *table, snap store.Snapshot, newer map[string]uint64,
) (ops []store.Op, _ error) {
	if err := b.checkMirrorReached(ctx, snap); err != nil {
		return nil, err
	}
	described, err := b.describeTable(t, snap)
	if err != nil {
		return nil, err
	}
	changes, err := badrow.Changes(ctx, b.bucket, snap, described)
	if err != nil {
		return nil, err
	}
	for i := range changes {
		u := &changes[i]
		key := store.AppendKey(nil, store.SpaceData, u.Key)
		switch {
		case u.Op == OpPut && t.accepts(u):
			ops = append(ops, store.Op{Key: key, Value: store.AppendRecord(nil, u)})
			newer[u.Key] = u.Version.Seq()
		case u.Op != OpPut || t.Schema.OnReject == foldv1.OnReject_ON_REJECT_DROP_ROW:
			ops = append(ops, store.Op{Key: key, Delete: true})
			newer[u.Key] = 0
		}
		if described.After > 0 && u.Version.Seq() <= described.After { // no watch delivers this change
			b.recovery.plan.Audit = true
		}
	}
	return ops, nil
}

// catchUp waits for the started fold, if the plan or a hook that failed calls for that. It returns an error if the
// hooks' state may differ from the tables.
func (r *recovery) catchUp(ctx context.Context, f *Fold) error {
	needed := len(r.ahead) > 0 // a hook has gone without stored rows, so the program is known to need newer ones
	if !needed && (!r.plan.CatchUp && r.log == nil || !f.follower.Status().Resumed) {
		return nil
	}
	wait := follower.StartWait{Needed: needed, Audit: r.plan.Audit}
	if err := f.catchUpAtStart(ctx, wait); errors.Is(err, start.ErrSlowCall) {
		go recovery{ahead: r.ahead}.checkAheadLater(context.WithoutCancel(ctx), f)
		return nil
	}
	return r.checkAhead(ctx, f)
}

// checkAheadLater is checkAhead for a start that has stopped waiting. The updates go on arriving, so the tables usually reach
// what Load got.
func (r recovery) checkAheadLater(ctx context.Context, f *Fold) {
	if len(r.ahead) == 0 || f.follower.WaitHydrated(ctx) != nil {
		return
	}
	if err := r.checkAhead(ctx, f); err != nil && !errors.Is(err, store.ErrClosed) {
		f.sink.log.Error("fold: the hooks may hold a value that the table lacks", "err", err)
	}
}

// checkAhead returns an error unless Apply has accepted the values that Load got from the bucket.
func (r *recovery) checkAhead(ctx context.Context, f *Fold) error {
	if len(r.ahead) == 0 {
		return nil
	}
	if s := f.Status(); !s.Hydrated {
		return fmt.Errorf("a hook needs the bucket's newer rows, and the store has not caught up: %s", s.progress())
	}
	for rej, err := range f.Rejected(context.WithoutCancel(ctx)) {
		if err != nil {
			return err
		}
		if rev := r.ahead[rej.Key]; rev != 0 && rev == rej.Revision {
			return fmt.Errorf("the Load hook got a value of key %q that Apply then rejected; the store has caught up, so start again", rej.Key)
		}
	}
	return nil
}

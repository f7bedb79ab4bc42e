package runtime

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/fold/write/claims"
	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/fold/write/unique"
	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file passes the writes of this package through package gate, and gives that the rows of their fold.

// ErrHasDeadline matches the error of an Update that changes a row with a deadline, if the writer has neither [KeepTTL]
// nor [WithTTL]. Nothing was written.
var ErrHasDeadline = gate.ErrHasDeadline

// gated returns an operation of the writer for the gate.
func (w *writer) gated(op kv.BatchOp) gate.Op {
	g := gate.Op{BatchOp: op, Indexes: w.indexes(nil), AllowsDuplicates: w.o.duplicates}
	if s := w.session(); s != nil {
		g.Session = s.s
	}
	if c, err := w.desc.compile(); err == nil { // otherwise the operation is never sent
		g.Table = c.Table
	}
	switch {
	case w.o.keepsTTL:
		g.Lifetime = gate.Keep
	case op.Kind == kv.BatchUpdate && !w.o.ttlGiven && w.session() == nil:
		g.Lifetime = gate.Unstated
	}
	return g
}

// indexes returns those of the writer's table in its fold. Without a fold it returns them only if one is unique, and
// otherwise nil. It has the form that plan.Plan.Ops needs.
func (w *writer) indexes(*rowcodec.Table) *index.Table {
	if v := w.views[w.desc]; v != nil && w.fold() != nil {
		return v.t.indexes
	}
	if c, err := w.desc.compile(); err == nil {
		return c.uniques()
	}
	return nil
}

// gateOf returns the gate for n operations. writerOf returns the writer of each.
func gateOf(n int, writerOf func(i int) *writer) gate.Gate {
	var g gate.Gate
	for i := 0; i < n && g.Rows == nil; i++ {
		w := writerOf(i)
		g.Bucket, g.Warn = w.bucket, w.warnOfUnchecked
		if w.fold() != nil {
			g.Rows = &servedRows{w: w, f: w.fold(), writerOf: writerOf}
		}
	}
	return g
}

func (w *writer) gate() gate.Gate { return gateOf(1, func(int) *writer { return w }) }

// pass takes a write through a gate, under the fence of w.
func (w *writer) pass(ctx context.Context, g gate.Gate, write *gate.Write) (kv.Version, error) {
	g.Fenced = w.fence.on(w.bucket)
	if call := reconcileCallOf(ctx); call != nil {
		g.Sending = func(ops []kv.BatchOp) func(kv.Version, error) { return call.writing(w.bucket, ops...) }
	}
	last, err := g.Write(ctx, write)
	return last, refusedBy(write.Ops, err)
}

// warnOfUnchecked implements gate.Gate.Warn.
func (w *writer) warnOfUnchecked(table string, why error) {
	w.logger().Warn("fold: unique values are checked only against the last two minutes of writes, since this writer "+
		"can't list the table and no node has answered", "table", table, "err", why,
		"hint", "run a node that has the whole table, and give it and this user the role writer")
}

// parts returns gate.Gate.Parts with the errors of this package.
func (w *writer) parts(ops []gate.Op) *gate.Parts {
	return w.gate().Parts(ops, func(err error) error { return alone(refusedBy(ops, err)) })
}

// refusedBy turns the gate's errors about duplicates into rejections. err may be nil.
func refusedBy(ops []gate.Op, err error) error {
	for _, refused := range gate.Refusals(err) {
		rejection := &Rejection{Code: Validation, Key: refused.Key, Err: refused.Err}
		if twin, ok := refused.Err.(*gate.TwinError); ok {
			rejection.Code, rejection.Field = KeyNotCanonical, twin.Field.Name
		}
		if errors.Is(refused.Err, ErrDuplicate) {
			rejection.Table, refused.Err = ops[refused.Index].Table.Name, rejection
		}
	}
	return err
}

// alone removes the positions from the gate's errors, for a caller that has made no batch.
func alone(err error) error {
	var causes []error
	for _, refused := range gate.Refusals(err) {
		causes = append(causes, refused.Err)
	}
	switch len(causes) {
	case 0:
		return err
	case 1:
		return causes[0]
	}
	return errors.Join(causes...)
}

// servedRows implements gate.OwnRows. w is a writer of the fold.
type servedRows struct {
	w        *writer
	f        *Fold
	writerOf func(i int) *writer
}

func (r *servedRows) Check(ctx context.Context, ops []gate.Op) (int, error) {
	for i := range ops {
		var err error
		switch op, w := &ops[i], r.writerOf(i); {
		case op.IsPlanned:
			err = w.checkNotParted(ctx)
		case isUnreadCreate(op):
			err = w.checkCreate(ctx, op.Key)
		}
		if err == nil {
			err = r.writerOf(i).checkOwner(ctx, ops[i].BatchOp)
		}
		if err != nil {
			return i, err
		}
	}
	return checkCreatesAtOrigin(ctx, ops, r.writerOf)
}

// isUnreadCreate is false for the create of Mutate, which has checked its read instead.
func isUnreadCreate(op *gate.Op) bool { return op.Kind == kv.BatchCreate && op.Old == nil }

func (r *servedRows) Row(key string) gate.Served {
	if t := r.f.sink.table(key); t != nil {
		if s, err := t.live(); err == nil {
			return r.f.served(t, s, key)
		}
	}
	return gate.Served{}
}

func (r *servedRows) Value(key string) *kv.Update {
	t := r.f.sink.table(key)
	if t == nil {
		return nil
	}
	s, err := t.live()
	if err != nil {
		return nil
	}
	var loader rowcodec.Loader
	defer loader.Release()
	row, err := loader.Load(s, key) // the last good one, which a put may expect like any other earlier revision
	if err != nil || !row.Exists {
		return nil
	}
	u := &kv.Update{Op: kv.OpPut, Key: key, Version: row.Version, UnixNano: row.UnixNano, ContentType: row.ContentType}
	u.Value = bytes.Clone(row.Value)
	if t.mayHaveTTLs() {
		u.TTL, _ = store.TTLOf(s, key, row.Version.Seq()) // the fold reports a store that fails
	}
	return u
}

func (r *servedRows) ServerTime() time.Time { return r.f.follower.ServerTime() }

func (r *servedRows) Follows(x *index.Table, prefix string) bool {
	log, _ := r.f.follower.Reading()
	i := slices.IndexFunc(r.f.sink.tables, func(t *table) bool { return t.indexes == x })
	if i < 0 {
		return false
	}
	_, err := r.f.sink.tables[i].live()
	return err == nil && r.f.o.Scope.Contains(prefix) && !log.Filtered
}

// nodeWait is how long a write waits for its fold, before it lists what that lacks.
const nodeWait = 200 * time.Millisecond

func (r *servedRows) Settled(ctx context.Context, head kv.LogInfo) (uint64, bool) {
	f, logs := r.f, r.f.logs()
	isSameLog := logs.Rows == logs.Bucket && (f.follower.IsMirror() || f.follower.Follows(head))
	if !isSameLog {
		return 0, false
	}

	if f.follower.Status().Settled < head.Last && runningCallOf(ctx) == nil && f.slowCall() == nil {
		ctx, cancel := context.WithTimeout(ctx, nodeWait)
		defer cancel()
		defer f.follower.SkipWindows(ctx)()
		_ = f.follower.WaitSettled(ctx, head.Last) // the result shows a failure
	}
	return f.follower.Status().Settled, true
}

// Rivals finds none in a store that fails, since a node with a broken disk must still be able to write.
func (r *servedRows) Rivals(ctx context.Context, q *gate.Query) ([]gate.Rival, error) {
	rivals, _ := r.f.rivals(ctx, q)
	return rivals, ctx.Err()
}

func (r *servedRows) IsLost(ctx context.Context, row gate.Served) bool {
	err := r.w.checkNotLost(ctx, func(*Fold) bool { return true })
	if err == nil && r.w.checksOrigin(ctx) {
		err = r.f.checkOrigin(ctx, store.Record{UnixNano: row.UnixNano})
	}
	return err != nil
}

// expiryWait is how long a write waits for its fold to remove an expired row that has one of its unique values.
const expiryWait = time.Second

func (r *servedRows) AwaitExpiries(ctx context.Context) {
	if runningCallOf(ctx) == nil {
		ctx, cancel := context.WithTimeout(ctx, expiryWait)
		defer cancel()
		_ = r.f.follower.AwaitExpiries(ctx) // a lookup skips such a row anyway, unless it is a Peek
	}
}

func (r *servedRows) Log() (kv.LogInfo, bool) {
	log, at := r.f.follower.Reading()
	return log, !at.IsZero()
}

func (r *servedRows) Claim(all []claims.Claim) *claims.Write {
	logs := r.f.logs()
	settled := claims.Position{Log: logs.Rows, Revision: r.f.follower.Status().Settled}
	return r.f.claims.Begin(all, settled)
}

func (r *servedRows) LogNumber() uint32 { return r.f.logs().Bucket }

// served describes the row of a key. It returns the zero value if there is none, or it can't be read.
func (f *Fold) served(t *table, g store.Getter, key string) (s gate.Served) {
	row, found, err := store.RowHeader(g, key)
	if err != nil || !found {
		return s
	}
	s = gate.Served{Revision: row.Version.Seq(), UnixNano: row.UnixNano, IsRejected: row.Rejected}
	if t.mayHaveTTLs() {
		s.TTL, _ = store.TTLOf(g, key, s.Revision) // the fold reports a store that fails
	}
	if s.TTL > 0 {
		var loader rowcodec.Loader
		defer loader.Release()
		if loaded, err := loader.Load(g, key); err == nil && loaded.Version == row.Version {
			s.Value, s.ContentType = bytes.Clone(loaded.Value), loaded.ContentType
		}
	}

	policy, now := evictionOf(f), f.follower.ServerTime()
	hasEnded := policy.EndedByTTL(s.TTL, now.Sub(time.Unix(0, s.UnixNano)))
	deadline := t.deadline(s.UnixNano, s.TTL)
	s.HasExpired = !t.Schema.OutlivesTTLs && deadline != 0 && now.Add(time.Second).UnixNano() >= deadline
	s.Outlasts = t.hasKeptRows() && policy.EvictsOrDid() && (t.Schema.OutlivesTTLs || !hasEnded)
	s.MeetsConditions = t.hasKeptRows() && policy.HasKeptRows() && !hasEnded
	return s
}

// rivals answers a query from the fold's indexes.
func (f *Fold) rivals(ctx context.Context, q *gate.Query) ([]gate.Rival, error) {
	for _, t := range f.sink.tables {
		if t.indexes != q.Indexes {
			continue
		}
		s, err := t.live()
		if err != nil {
			return nil, err
		}
		rivals, err := q.InStore(ctx, s, func(key string) gate.Served { return f.served(t, s, key) })
		t.noteDamage(err)
		return rivals, err
	}
	return nil, nil
}

// hasAllRivals reports whether the fold's indexes have every row of a table that the fold has applied.
func (f *Fold) hasAllRivals(t *table) bool {
	hasSessions := t.Schema.Owner != nil // a fold drops the rows of an ended one before the bucket does
	return t.indexes.Identity() != "" && !hasSessions && f.o.Scope.Contains(t.Schema.Prefix())
}

// answer is gate.IndexedTable.Answer.
func (f *Fold) answer(ctx context.Context, t *table, asOf uint64, q *gate.Query) (a gate.Answer, err error) {
	if asOf != 0 {
		if err := f.awaitCurrent(ctx, asOf); err != nil {
			return a, err
		}
	}
	ctx, q.Indexes = context.WithoutCancel(ctx), t.indexes
	a.Rivals, err = f.rivals(ctx, q)
	a.Rejects = hasRejectedRows(ctx, &view{t: t})
	return a, err
}

// answerTaken is gate.IndexedTable.Taken.
func (f *Fold) answerTaken(ctx context.Context, t *table, q *unique.Question) (unique.Answer, error) {
	if err := f.awaitCurrent(ctx, q.AsOf); err != nil {
		return unique.Answer{}, err
	}
	return (&view{t: t}).writer(f.source).gate().Taken(ctx, gate.Query{Table: t.Table, Indexes: t.indexes}, q)
}

// writer returns one that has only what the gate needs.
func (v *view) writer(b kv.Bucket) *writer {
	return &writer{bucket: b, desc: v.t.desc, reader: &v.t.feed.fold, views: map[*desc]*view{v.t.desc: v}}
}

// awaitCurrent waits until the fold has settled a revision. It fails if the fold's rows may still be outdated.
func (f *Fold) awaitCurrent(ctx context.Context, revision uint64) error {
	defer f.follower.SkipWindows(ctx)()
	if logs := f.logs(); logs.Loading || logs.Rows != logs.Bucket {
		return errors.New("the node does not follow the bucket")
	}
	if f.follower.Status().Settled < revision && f.slowCall() != nil {
		return errors.New("the node is waiting for a hook")
	}
	if err := f.follower.WaitSettled(ctx, revision); err != nil {
		return fmt.Errorf("wait for revision %d: %w", revision, err)
	}
	if isWatchDown(f) || f.Barred(condition.TrustRows) != nil {
		return errors.New("the node's rows may be outdated")
	}
	return nil
}

func hasRejectedRows(ctx context.Context, v *view) bool {
	for range v.rejected(ctx) {
		return true
	}
	return false
}

// rivalsWait is how long a plan waits for its fold to catch up, before it lists the table instead.
const rivalsWait = 100 * time.Millisecond

// rivalsForPlan implements plan.Rivals. cursor is the fold's from before the plan read its bucket. A bucket that ends
// before it was restored.
func (w *writer) rivalsForPlan(cursor uint64) plan.Rivals {
	return func(ctx context.Context, log kv.LogInfo, q *gate.Query) ([]gate.Rival, bool) {
		f, v := w.fold(), w.views[w.desc]
		if f == nil || v == nil || !f.hasAllRivals(v.t) || runningCallOf(ctx) != nil {
			return nil, false
		}
		if cursor > log.Last || f.follower.LogCreated() != log.Created.UnixNano() {
			return nil, false
		}
		ctx, cancel := context.WithTimeout(ctx, rivalsWait)
		defer cancel()
		a, err := f.answer(ctx, v.t, log.Last, q)
		return a.Rivals, err == nil && !a.Rejects
	}
}

// gateTables lets the node answer commands. The alias keeps the embedded field unexported.
type gateTables = gate.IndexedTables

// indexedTables returns gate.Indexed.
func (f *Fold) indexedTables() (all []gate.IndexedTable) {
	for _, t := range f.sink.tables {
		if !f.hasAllRivals(t) {
			continue
		}
		answer := func(ctx context.Context, asOf uint64, q *gate.Query) (gate.Answer, error) {
			return f.answer(ctx, t, asOf, q)
		}
		indexed := gate.IndexedTable{Identity: t.indexes.Identity(), Answer: answer}
		if t.indexes.HasUnique() {
			indexed.Taken = func(ctx context.Context, q *unique.Question) (unique.Answer, error) {
				return f.answerTaken(ctx, t, q)
			}
		}
		all = append(all, indexed)
	}
	return all
}

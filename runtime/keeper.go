package runtime

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file gives the gate the kept rows: those of the writer's fold, and the running nodes' for all other keys.

// keeper implements plan.Kept.
type keeper struct {
	// w is the only writer, or the first of a batch. batch may be nil.
	w     *writer
	batch *Batch
}

func (w *writer) keeper() plan.Kept { return keeper{w: w} }

// keptForPlan returns nil if a plan has no kept rows to see.
func (w *writer) keptForPlan(ctx context.Context, log kv.LogInfo) plan.Kept {
	f, k := w.fold(), keeper{w: w}
	if (f == nil && k.MayEvict(ctx)) || (w.keptTable() != nil && mayKeepRowsOf(f, log)) {
		return k
	}
	return nil
}

func mayKeepRowsOf(f *Fold, log kv.LogInfo) bool {
	return f.follower.Policy(log.Retention).HasKeptRows() || f.follower.Status().Filling
}

// ownWriter returns the writer of a key if the key is in the scope of w's fold, and otherwise nil.
func (k keeper) ownWriter(key string) *writer {
	w := k.w
	if k.batch != nil {
		w = k.batch.writers[k.batch.index[key]]
	}
	if f := w.fold(); f == nil || w.reader != k.w.reader || !f.o.Scope.Contains(key) {
		return nil
	}
	return w
}

// others returns the nodes that have the remaining keys.
func (k keeper) others() gate.AskedNodes {
	nodes, writers := gate.AskedNodes{Bucket: k.w.bucket}, []*writer{k.w}
	if k.batch != nil {
		writers = k.batch.tables
	}
	for _, w := range writers {
		if c, err := w.desc.compile(); err == nil {
			nodes.Tables = append(nodes.Tables, c.Schema)
		}
	}
	if f := k.w.fold(); f != nil {
		nodes.HasKeeper = func(context.Context) bool { return hasKeptRows(f) }
	}
	return nodes
}

func (k keeper) MayEvict(ctx context.Context) bool {
	if f := k.w.fold(); f != nil {
		return mayEvict(f)
	}
	return k.others().MayEvict(ctx)
}

func (k keeper) Stakes(
	ctx context.Context, ops []kv.BatchOp, isRefused bool,
) (stakes map[string]gate.Stake, err error) {
	var foreign []kv.BatchOp
	isBehind := k.w.fold() != nil && mustCatchUp(ctx, k.w.fold())
	for i := range ops {
		op := &ops[i]
		if !bucket.ExpectsNoRow(op) && (!isRefused || op.At.IsUnknown()) {
			continue
		}
		w := k.ownWriter(op.Key)
		if w == nil {
			foreign = append(foreign, *op)
		} else if stake := w.stakeIn(ctx, op, isBehind); stake != (gate.Stake{}) {
			if stakes == nil {
				stakes = map[string]gate.Stake{}
			}
			stakes[op.Key] = stake
		}
	}
	if len(foreign) == 0 {
		return stakes, nil
	}

	theirs, err := k.others().Stakes(ctx, foreign, isRefused)
	if stakes == nil {
		return theirs, err
	}
	maps.Copy(stakes, theirs)
	return stakes, err
}

// stakeIn returns the stake of a conditional operation within the scope. isBehind is the result of mustCatchUp.
func (w *writer) stakeIn(ctx context.Context, op *kv.BatchOp, isBehind bool) (stake gate.Stake) {
	f, t := w.fold(), w.keptTable()
	if op.Kind == kv.BatchCreate {
		own := w.lastingRow(ctx, op.Key)
		stake.Lasting, stake.UnixNano = own.Version.Seq(), own.UnixNano
	}
	bucketDecides := bucket.ExpectsNoRow(op) && !isBehind && !hasKeptRows(f)
	stake.MayBeKept = t != nil && !bucketDecides && (isBehind || mayKeep(f, t, op.Key))
	return stake
}

// Find sends no request for a key within the scope, unless the fold has a row there, or may get one.
func (k keeper) Find(ctx context.Context, reads []gate.KeyRead, began time.Time) (map[string]*gate.KeptRow, error) {
	var missing, foreign []gate.KeyRead
	f := k.w.fold()
	isBehind := f != nil && mustCatchUp(ctx, f)
	for _, r := range reads {
		w := k.ownWriter(r.Key)
		if w == nil {
			foreign = append(foreign, r)
			continue
		}
		if r.Lasting != 0 {
			own := store.Record{Version: kv.Revision(r.Lasting), UnixNano: r.UnixNano}
			if err := w.checkRead(ctx, r.Key, own, r.Last.Version); err != nil {
				return nil, err
			}
		}
		t := w.keptTable()
		if t != nil && bucket.LeavesRow(r.Last.Op) && (isBehind || r.MayBeKept || mayKeep(f, t, r.Key)) {
			missing = append(missing, r)
		}
	}

	var rows map[string]*gate.KeptRow
	var err error
	if len(foreign) > 0 {
		rows, err = k.others().Find(ctx, foreign, began)
	}
	if err != nil || len(missing) == 0 {
		return rows, err
	}

	view, err := viewKept(ctx, f, began)
	if view == nil && err == nil {
		w := k.ownWriter(missing[0].Key)
		warnIfKept(ctx, f, w.keptTable(), missing[0].Key)
		return rows, w.checkNotLost(ctx, hasKeptRows)
	}
	if rows == nil {
		rows = map[string]*gate.KeptRow{}
	}
	for i := 0; err == nil && i < len(missing); i++ {
		r := &missing[i]
		w := k.ownWriter(r.Key)
		rows[r.Key], err = view.row(w.views[w.desc].t, r.Key, r.Last.Version)
	}
	return rows, err
}

func (k keeper) Serves(row *gate.KeptRow) bool {
	w := k.ownWriter(row.Key)
	return w == nil || w.ownRow(row.Key).Version == row.Version
}

func (k keeper) Each(ctx context.Context, read gate.Read, visit func(*kv.Update)) error {
	f := k.w.fold()
	if f == nil {
		return k.others().Each(ctx, read, visit)
	}

	foreign := gate.Read{
		Keys: slices.DeleteFunc(read.Missing(), f.o.Scope.Contains), Found: read.Found,
		Prefixes: slices.DeleteFunc(slices.Clone(read.Prefixes), f.o.Scope.Contains),
		Needs:    func(key string) bool { return !f.o.Scope.Contains(key) && read.Needs(key) },
	}
	if err := k.others().Each(ctx, foreign, visit); err != nil {
		return err
	}
	return eachKeptRow(ctx, f, k.w.views[k.w.desc].t, read, visit)
}

// eachKeptRow is plan.Kept.Each for the fold's own rows.
func eachKeptRow(ctx context.Context, f *Fold, t *table, read gate.Read, visit func(*kv.Update)) error {
	view, err := viewKept(ctx, f, time.Now()) // a write looks its rows up again
	if view == nil {
		return err
	}

	visitKey := func(key string) error {
		row, err := view.row(t, key, kv.Version{})
		if row != nil {
			visit(&row.Update)
		}
		return err
	}
	for _, key := range read.Missing() {
		if !mayKeep(f, t, key) {
			continue
		}
		if err := visitKey(key); err != nil {
			return err
		}
	}
	if len(read.Prefixes) == 0 {
		return nil
	}

	s, err := t.live()
	if err != nil {
		return err
	}
	scope, err := kv.Prefixes(read.Prefixes...)
	if err != nil {
		return err
	}
	return store.EachRow(ctx, s, scope, func(key string, _ store.Record) (bool, error) {
		if !t.owns(key) || read.Found[key] || !read.Needs(key) {
			return true, nil
		}
		return true, visitKey(key)
	})
}

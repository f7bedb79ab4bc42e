package runtime

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

var (
	errZeroPrefix  = errors.New("the prefix is zero; to delete every row, pass a generated one such as RouteAll()")
	errDeleteAllAt = errors.New("the option At is for one row")
)

// DeleteAll deletes the rows under a prefix, and returns their number. That includes the rows that nodes reject, and
// those that the bucket has evicted. It refuses the zero Prefix and the option [At].
//
// With [Purge], nodes erase every value that a key under the prefix has had, also if its row was gone before. They do
// so even if no row is left. See "Offboard a tenant" in docs/guides/secrets.md.
//
// It is not atomic. After an error, it returns the number of rows that are known to be deleted, and calling it again
// deletes the rest. A row that is written during the call may stay, and a live [Session] writes its rows again.
//
// It returns an *UnsupportedError for a session's writer. It also does if the bucket may have evicted rows that nodes
// keep, unless the writer's node follows the whole prefix. A node that has a part of the table in its scope refuses a
// prefix that reaches beyond that.
//
//go:noinline
func (w *Writer[K, V]) DeleteAll(ctx context.Context, p Prefix[K], opts ...DeleteOption) (int, error) {
	return w.w.deleteAll(ctx, p.raw, opts)
}

// DeleteAll deletes the rows under a prefix, and returns their number; see Writer.DeleteAll.
//
//go:noinline
func (w *KeyedWriter[K, V]) DeleteAll(ctx context.Context, p Prefix[K], opts ...DeleteOption) (int, error) {
	return w.w.deleteAll(ctx, p.raw, opts)
}

func (w *writer) deleteAll(ctx context.Context, p rawPrefix, opts []DeleteOption) (_ int, err error) {
	defer func(began time.Time) { err = w.finish(ctx, began, err) }(time.Now())
	request, err := w.removalRequest(p, opts)
	if err == nil {
		err = gate.CheckOutsideTransaction(ctx, w.bucket) // the gate would have nothing to refuse under an empty prefix
	}
	if err != nil {
		return 0, fmt.Errorf("delete all %s: %w", w.name(), err)
	}

	log := w.bucketLog()
	r, err := w.admitRemoval(ctx, request)
	var done plan.Removed
	if err == nil {
		done, err = r.Write(ctx, checkedFirst(w.fence.on(w.bucket), func() error { return w.checkPlanLog(log) }), nil)
	}
	if done.Written > 0 {
		reconcileCallOf(ctx).writing(w.bucket)
	}
	if err != nil {
		return done.Rows, fmt.Errorf("delete all %s under %q: %w", w.name(), p.text, classifiedApply(done.Result, err))
	}

	// Another writer may have just deleted the rows that the listing lacks.
	if f, last := w.fold(), max(done.Last, r.Log.Last); f != nil && last != 0 {
		err = f.awaitSettled(ctx, last)
	}
	return done.Rows, err
}

// removalRequest checks the arguments of DeleteAll.
func (w *writer) removalRequest(p rawPrefix, opts []DeleteOption) (r plan.RemovalRequest, _ error) {
	var o deleteOptions
	for _, opt := range opts {
		if opt != nil {
			opt.applyDelete(&o)
		}
	}

	c, err := w.codec()
	switch {
	case err != nil:
		return r, err
	case p.err != nil:
		return r, p.err
	case p.text == "" && !p.isAll:
		return r, errZeroPrefix
	case !strings.HasPrefix(p.text, c.Schema.Prefix()):
		return r, fmt.Errorf("%q is not a prefix of the table", p.text)
	case o.key != nil:
		return r, errDeleteAllAt
	case w.session() != nil:
		return r, &UnsupportedError{
			Op: "DeleteAll", Setting: "Session", Detail: "it deletes the rows of every owner",
			Advice: "call it on a writer without the session; closing a session deletes its own rows",
		}
	case w.seesOnlyPart(c.Schema.Prefix(), p.text):
		const text = "prefix %q reaches beyond this node's scope %s, and would delete rows that the node does not " +
			"see; pass a prefix within the scope, or use a node without one"
		return r, fmt.Errorf(text, p.text, w.fold().o.Scope)
	}

	// A key that is invalid in this table may be another table's. Only a node knows the others.
	selects := func(key string) bool { return c.Schema.Accepts(key) || kv.ValidKey(key) != nil }
	if v := w.views[w.desc]; v != nil && w.fold() != nil {
		selects = v.t.owns
	}
	filter := plan.FilterUnder(c.Schema, p.text)
	return plan.RemovalRequest{Table: c.Table, Filter: filter, Selects: selects, Purge: o.purge}, nil
}

// admitRemoval finds the rows in the bucket and in the writer's fold, and passes their deletes through the gate.
func (w *writer) admitRemoval(ctx context.Context, request plan.RemovalRequest) (*plan.Removal, error) {
	var cursor uint64
	if f := w.fold(); f != nil {
		cursor = f.Cursor().Revision()
	}
	r, err := plan.ListRemoval(ctx, w.bucket, request)
	if err != nil {
		return nil, err
	}
	if err := w.checkPlanned(ctx, r.Plan, cursor); err != nil {
		return nil, err
	}
	if err := w.addKeptRows(ctx, r); err != nil {
		return nil, err
	}
	return r, alone(w.gate().Check(ctx, r.Ops()))
}

// addKeptRows adds the rows that the writer's fold has, and the bucket lacks.
func (w *writer) addKeptRows(ctx context.Context, r *plan.Removal) error {
	f, v := w.fold(), w.views[w.desc]
	if f != nil && v != nil && !v.t.hasKeptRows() {
		return nil
	}
	if f == nil || v == nil || !f.o.Scope.Contains(r.Prefix()) {
		if !r.MayMissRows() {
			return nil
		}
		return &UnsupportedError{
			Op: "DeleteAll", Setting: "on_age_out",
			Detail: "nodes keep the rows that the bucket has evicted, and this writer can't see them",
			Advice: "call it on a node that follows the prefix, or use fold delete with --all",
		}
	}

	mayLackRows := r.MayMissRows() || w.keptForPlan(ctx, r.Log) != nil
	if !mayLackRows {
		return nil
	}
	if err := awaitKeptRows(ctx, f, v.t, r.Log); err != nil {
		return err
	}
	s, err := v.t.live()
	if err != nil {
		return err
	}
	scope, err := kv.Prefixes(r.Prefix())
	if err != nil {
		return err
	}
	return store.EachRow(ctx, s, scope, func(key string, _ store.Record) (bool, error) {
		if r.Lacks(key) && !f.served(v.t, s, key).HasExpired {
			r.AddKept(key)
		}
		return true, nil
	})
}

// awaitKeptRows waits until the fold has the rows of a table that have left its log.
func awaitKeptRows(ctx context.Context, f *Fold, t *table, log kv.LogInfo) error {
	if _, err := viewKept(ctx, f, time.Now()); err != nil || !t.Schema.OutlivesTTLs {
		return err
	}
	if failed, ok := errors.AsType[*WrittenError](f.awaitSettled(ctx, log.Last)); ok {
		const text = "to find the expired rows, this node must first apply revision %d: %w"
		return bucket.NotWritten(fmt.Errorf(text, log.Last, failed.Err))
	}
	return nil
}

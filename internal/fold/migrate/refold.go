package migrate

import (
	"bytes"
	"context"
	"strings"

	"github.com/typedfold/fold/internal/fold/index"
	"github.com/typedfold/fold/internal/fold/rowcodec"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/schema"
	"github.com/typedfold/fold/runtime/store"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// DefaultBatchRows is the number of rows that are checked per batch, and between two progress reports.
const DefaultBatchRows = 16_384

// refold checks every stored value of one table against its current schema, in batches that don't move the cursor. The
// first batch marks the table's record and the last replaces it, so after a crash the next start checks all values again,
// whatever its schema. A batch depends only on the rows, so it can be repeated.
type refold struct {
	*Migration
	plan     *tablePlan
	progress index.Progress

	begun    bool
	rejected uint64 // keys with a rejected newest message, of all tables
	batch    store.Batch
	size     int

	nowRejected, nowAccepted uint64 // rows whose result changed
	lost                     uint64 // rows that were served and no longer are
	kept                     uint64 // rows that are now rejected, and still served
	firstLost                string
}

func (r *refold) run(ctx context.Context) error {
	var err error
	if r.rejected, _, err = rowcodec.LoadCounter(r.Store, rowcodec.MetaRejected); err != nil {
		return err
	}
	for from := []byte(nil); ; {
		last, checked := true, 0
		err := r.plan.table.Codec.EachStored(ctx, r.Store, from, func(key string, it store.Iterator) (bool, error) {
			if checked == r.BatchRows || r.full() {
				from, last = bytes.Clone(it.Key()), false
				return false, nil
			}
			rec, err := rowcodec.RecordAt(it)
			if err != nil {
				return false, err
			}
			checked++
			return true, r.row(key, &rec)
		})
		if err != nil {
			return err
		}
		if err := r.flush(ctx, last); err != nil {
			return err
		}
		r.progress.Done += uint64(checked)
		r.report()
		if last {
			break
		}
	}
	r.Log.Info("fold: stored rows rechecked", "table", r.progress.Table, "rows", r.progress.Done, "class", r.plan.verdict.Class.String(),
		"rejected_now", r.nowRejected, "accepted_now", r.nowAccepted)
	if r.kept > 0 {
		r.Log.Warn("fold: stored rows have invalid patterns; this node still serves them, but a new node will not", "table", r.progress.Table,
			"rows", r.kept, "hint", "fold get "+r.progress.Table+" shows the error of each; correct or delete them")
	}
	if r.lost > 0 {
		r.Log.Warn("fold: stored rows are now rejected, and no longer served", "table", r.progress.Table, "rows", r.lost, "first", r.firstLost,
			"hint", "fold get "+r.progress.Table+" shows the error of each; correct or delete them")
	}
	return nil
}

// row checks one key's newest value, and adds the resulting changes to the batch.
func (r *refold) row(key string, rec *store.Record) (err error) {
	if !r.plan.table.Owns(key) {
		return nil
	}
	u := rowcodec.PutOf(key, rec)
	var stored, accepted []byte
	if rec.Rejected {
		if stored, err = layout.Rejection(r.Store, key); err != nil {
			return err
		}
	}
	rej, err := r.plan.table.Recheck(u, stored, !r.plan.returns)
	switch {
	case err != nil || rej == nil && !rec.Rejected:
		return err
	case rej == nil:
		r.nowAccepted++
		r.rejected--
	case !rec.Rejected: // it was the last accepted value, so there is no other to serve
		if r.stillServes(u) {
			if accepted, err = layout.Newest(r.Store, key); err != nil {
				return err
			}
			r.kept++
		} else {
			r.lose(key)
		}
		r.nowRejected++
		r.rejected++
	default:
		if !bytes.Equal(rej, stored) {
			r.op(layout.RejectionOp(key, rej))
		}
		return r.checkAccepted(key)
	}
	r.put(u, rej != nil)
	r.op(layout.RejectionOp(key, rej))
	r.op(layout.AcceptedOp(key, accepted))
	return nil
}

// stillServes reports whether u, which was served, remains the row of a rejected key.
func (r *refold) stillServes(u *kv.Update) bool {
	t := &r.plan.table
	return t.Codec.Schema.OnReject != foldv1.OnReject_ON_REJECT_DROP_ROW && t.Serves(u)
}

// checkAccepted removes the last accepted record of a rejected key if the schema no longer serves it.
func (r *refold) checkAccepted(key string) error {
	value, err := layout.Accepted(r.Store, key)
	if err != nil || value == nil {
		return err
	}
	rec, err := store.ParseRecord(value)
	if err != nil {
		return err
	}
	if !r.stillServes(rowcodec.PutOf(key, &rec)) {
		r.lose(key)
		r.op(layout.AcceptedOp(key, nil))
	}
	return nil
}

// lose counts a row that is no longer served.
func (r *refold) lose(key string) {
	if r.lost == 0 {
		r.firstLost = strings.Clone(key)
	}
	r.lost++
}

func (r *refold) put(u *kv.Update, rejected bool) {
	next := *u
	next.Value, next.Rejected = bytes.Clone(u.Value), rejected
	r.batch.Updates = append(r.batch.Updates, next)
	r.size += next.Size()
}

func (r *refold) op(op store.Op) {
	r.batch.Ops = append(r.batch.Ops, op)
	r.size += len(op.Key) + len(op.Value)
}

func (r *refold) full() bool {
	return len(r.batch.Ops)+len(r.batch.Updates) >= index.BatchOps || r.size >= index.BatchBytes
}

// flush commits the batch. The last one is never skipped: it holds the table's record.
func (r *refold) flush(ctx context.Context, last bool) error {
	if !last && r.size == 0 {
		return nil
	}
	if r.size > 0 {
		r.op(rowcodec.SetCounter(rowcodec.MetaRejected, r.rejected))
	}
	if !r.begun {
		if err := r.begin(ctx, last); err != nil {
			return err
		}
	}
	if last {
		for _, op := range r.plan.records() {
			r.op(op)
		}
	}
	if err := r.Store.Apply(ctx, &r.batch, r.Store.Cursor()); err != nil {
		return err
	}
	r.begun = true
	clear(r.batch.Updates)
	clear(r.batch.Ops)
	r.batch.Updates, r.batch.Ops, r.size = r.batch.Updates[:0], r.batch.Ops[:0], 0
	return nil
}

// begin removes the row count and the index marks, and marks the table's record unless this is the only batch.
func (r *refold) begin(ctx context.Context, only bool) error {
	if !only {
		r.op(r.plan.record(schema.Again(r.plan.stored, schema.AgainRefold)))
	}
	message := r.plan.message()
	r.op(store.Op{Key: store.MetaKey(rowcodec.MetaCount + message), Delete: true})
	return store.EachValue(ctx, r.Store, store.MetaKey(store.MetaIndex+message), func(key, _ []byte) error {
		if of, _, ok := store.ParseIndexMark(key); ok && of == message {
			r.op(store.Op{Key: bytes.Clone(key), Delete: true})
		}
		return nil
	})
}

func (r *refold) report() {
	r.Log.Debug("fold: rechecking stored rows", "table", r.progress.Table, "done", r.progress.Done, "total", r.progress.Total)
	if r.OnProgress != nil {
		r.OnProgress(r.progress)
	}
}

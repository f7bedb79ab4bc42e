package runtime

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file has the reads of a transaction. Each becomes the condition of its key's write, or else a check of the
// batch.

// transactionReads limits the concurrent reads of a transaction.
const transactionReads = 64

// txRead is what a transaction has read at a key.
type txRead struct {
	w   *writer
	key string
	log logMark
	// last is the key's last message, which is zero if there is none, and during is when it was read.
	last   kv.Entry
	during bucket.Span
	// isLikely is true if last is the fold's row instead.
	isLikely bool
	// kept is nil unless the bucket has evicted the row.
	kept *gate.KeptRow
	// own and wasBehind describe the fold after a read that has found no message.
	own       kv.Version
	wasBehind bool

	// edits has the messages that GetIn has returned since the key's last write in the transaction.
	edits []rowEdit
	// sawWrite is true if GetIn has returned that write. isBound is true if the write has the read as its condition.
	sawWrite, isBound bool
}

// entry returns the evicted row if there is one, and otherwise the key's last message.
func (r *txRead) entry() *kv.Entry {
	if r.kept != nil {
		return &r.kept.Entry
	}
	return &r.last
}

// beginRead is readForTransaction for a first attempt, which takes the fold's row if it can.
func (w *writer) beginRead(ctx context.Context, key string) (*txRead, error) {
	log := w.bucketLog()
	row, ok := w.likelyRow(ctx, key, false) // another writer may write the row
	if !ok {
		return w.readForTransaction(ctx, key)
	}
	r := &txRead{w: w, key: key, log: log, last: row, isLikely: true}
	return r, w.checkRead(ctx, key, store.Record{Version: row.Version}, row.Version)
}

// readForTransaction reads a key from the bucket.
func (w *writer) readForTransaction(ctx context.Context, key string) (_ *txRead, err error) {
	r := &txRead{w: w, key: key, log: w.bucketLog()}
	began, own := time.Now(), w.ownRow(key) // read first, so that a healthy bucket has nothing older
	if r.last, err = bucket.LastMessage(ctx, w.bucket, key); err != nil {
		return nil, err
	}
	r.during = bucket.Since(began)
	if err := w.checkRead(ctx, key, own, r.last.Version); err != nil || !bucket.LeavesRow(r.last.Op) {
		return r, err
	}

	if r.kept, err = gate.FindKept(ctx, w.keeper(), key, &r.last.Update, began); r.kept != nil {
		r.own = r.kept.Version
	} else {
		r.own = w.ownRow(key).Version
	}
	r.wasBehind = w.fold() != nil && mustCatchUp(ctx, w.fold())
	return r, err
}

// mayBeOutdated reports whether the row may have changed in a way that the bucket does not show: a later write may be
// evicted too, or the bucket may be another one.
func (r *txRead) mayBeOutdated(ctx context.Context) bool {
	f := r.w.fold()
	if f.checkLog(r.log) != nil || (r.kept != nil && r.kept.IsLate()) {
		return true
	}
	if !bucket.LeavesRow(r.last.Op) || r.w.keptTable() == nil || !hasKeptRows(f) || !f.o.Scope.Contains(r.key) {
		return false
	}
	hasFallenBehind := !r.wasBehind && mustCatchUp(ctx, f)
	return hasFallenBehind || r.w.ownRow(r.key).Version != r.own
}

// rowIn is a Row without its key.
type rowIn struct {
	value proto.Message
	rev   revision
	// written and expires are in Unix nanoseconds, or 0.
	written, expires int64
}

func (w *writer) getIn(ctx context.Context, b *Batch, k anyKey) (row rowIn, exists bool, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("read %s: %w", w.name(), err)
		}
	}()
	if b == nil || b.tx == nil || !b.tx.isRunning {
		return row, false, errNoTransaction
	}
	c, err := w.codec()
	if err != nil {
		return row, false, err
	}
	if !gate.SameBucket(w.bucket, b.bucket) {
		return row, false, errBatchBucket
	}
	c.respellKey(k)
	key, err := c.encodeKey(k)
	if err != nil {
		return row, false, err
	}
	r, err := b.tx.read(ctx, w, key)
	if err != nil {
		return row, false, err
	}

	var edit rowEdit
	switch own := b.tx.writeOf(key); {
	case own == nil:
		exists = hasRow(r.entry())
		edit, err = w.editEntry(ctx, c, k, key, r.entry())
	case own.Kind == kv.BatchDelete:
		edit, err = c.beginEdit(ctx, k, nil)
	default:
		exists = true
		written := &kv.Update{Op: kv.OpPut, Key: key, Value: own.Value, ContentType: own.Put.ContentType}
		edit, err = c.beginEdit(ctx, k, written)
	}
	if err != nil {
		return row, false, err
	}
	r.edits, r.sawWrite = append(r.edits, edit), b.tx.writeOf(key) != nil
	if exists {
		row = w.describe(r, b.tx.writeOf(key))
	}
	row.value = edit.given
	return row, exists, nil
}

// describe returns the revision and the times of a row that exists. own is the transaction's write of it, or nil.
func (w *writer) describe(r *txRead, own *gate.Op) (row rowIn) {
	stored := &r.entry().Update
	switch {
	case own == nil:
		row = rowIn{rev: revision{stored.Version.Seq(), r.log}, written: stored.UnixNano, expires: stored.Deadline()}
		if v := w.views[w.desc]; v != nil && w.fold() != nil { // it knows the max age
			row.expires = v.t.deadline(stored.UnixNano, stored.Lifetime())
		}
	case own.Lifetime != gate.Given:
		row.expires = stored.Deadline()
	case own.Put.TTL > 0:
		row.expires = time.Now().Add(own.Put.TTL).UnixNano()
	}
	return row
}

// read returns the transaction's first read of a key.
func (tx *transaction) read(ctx context.Context, w *writer, key string) (r *txRead, err error) {
	if r = tx.byKey[key]; r != nil {
		return r, nil
	}
	tx.turns.Join(w.turns, key)
	if r = tx.early[key]; r == nil {
		read := w.beginRead
		if tx.lost > 0 {
			read = w.readForTransaction
		}
		if r, err = read(ctx, key); err != nil {
			err = classified(err)
			tx.failure = cmp.Or(tx.failure, err)
			return nil, err
		}
	}
	if tx.byKey == nil {
		tx.byKey = map[string]*txRead{}
	}
	tx.reads, tx.byKey[key] = append(tx.reads, r), r

	b := tx.batch
	if i, isWritten := b.index[key]; isWritten {
		if err := r.bind(b.writers[i], &b.write.Ops[i], nil); err != nil {
			b.fail(&kv.BatchError{Index: i, Key: key, Err: err})
		}
	}
	return r, nil
}

// writeOf returns the batch's operation on a key, or nil.
func (tx *transaction) writeOf(key string) *gate.Op {
	if i, ok := tx.batch.index[key]; ok {
		return &tx.batch.write.Ops[i]
	}
	return nil
}

func (tx *transaction) hasRead(key string) bool { return tx != nil && tx.byKey[key] != nil }

// hasSeenWrite reports whether GetIn has returned the key's last write in the transaction. Only then may another one
// replace it, since that would otherwise drop the change of the first.
func (tx *transaction) hasSeenWrite(key string) bool {
	return tx.hasRead(key) && tx.byKey[key].sawWrite
}

// editFor returns how to encode m, which is to be written at k.
func (tx *transaction) editFor(c *codec, k anyKey, m proto.Message) rowEdit {
	if tx != nil {
		key, _ := c.encodeKey(k) // the write reports an error
		if r := tx.byKey[key]; r != nil && len(r.edits) > 0 {
			edits := r.edits
			r.edits = nil // each encodes only once
			return edits[max(0, slices.IndexFunc(edits, func(e rowEdit) bool { return e.given == m }))]
		}
	}
	return rowEdit{encode: c.EncodeWhole}
}

// bind is txRead.bind for a new operation on a key that the transaction has read.
func (tx *transaction) bind(w *writer, op *gate.Op) error {
	return tx.byKey[op.Key].bind(w, op, tx.writeOf(op.Key))
}

// bind checks the condition of op against the read, and gives op that as its condition instead. earlier is the
// operation that op replaces, or nil.
func (r *txRead) bind(w *writer, op, earlier *gate.Op) error {
	stored := r.entry()
	exists := hasRow(stored)
	if earlier != nil {
		exists = earlier.Kind != kv.BatchDelete
	}
	switch {
	case op.Kind == kv.BatchCreate && exists:
		return &ExistsError{Key: op.Key, Current: stored.Version}
	case !op.At.IsUnknown() && op.At != stored.Version:
		return &ConflictError{Key: op.Key, Expected: op.At, Current: stored.Version, Gone: !hasRow(stored)}
	}

	r.sawWrite, r.isBound, r.edits = false, true, nil
	switch {
	case op.Kind == kv.BatchDelete && op.At.IsUnknown() && w.session() != nil:
		r.isBound = false // with a revision, it would delete the row of another session
		return nil
	case op.Kind == kv.BatchDelete:
		op.At = bucket.WhileEvicted(kv.BatchDelete, stored.Version)
		return nil
	case hasRow(stored):
		op.Kind, op.At = kv.BatchUpdate, stored.Version
	default:
		op.Kind, op.At = kv.BatchCreate, kv.Version{}
	}

	op.Old = &stored.Update
	switch {
	case w.o.ttlGiven || !exists:
		op.Lifetime = gate.Given
	case earlier != nil:
		op.Lifetime, op.Put.TTL = earlier.Lifetime, earlier.Put.TTL
	default:
		op.Lifetime = gate.Keep
	}
	return nil
}

// addChecks gives the batch a check for each read that is no condition of a write. It returns the time by which the
// batch must arrive, or zero.
func (tx *transaction) addChecks(ctx context.Context) (deadline time.Time, _ error) {
	b := tx.batch
	for _, r := range tx.reads {
		if r.mayBeOutdated(ctx) {
			return deadline, tx.stale(r.key)
		}
		if r.isBound {
			continue
		}
		b.write.Checks = append(b.write.Checks, kv.Check{Key: r.key, At: r.last.Version})
		if r.kept == nil || r.kept.MaxAge == 0 {
			continue
		}
		if end := r.kept.Read.Add(r.kept.MaxAge); deadline.IsZero() || end.Before(deadline) {
			deadline = end
		}
	}

	if checker, ok := b.bucket.(kv.Checker); len(b.write.Checks) > 0 && (!ok || !checker.HasChecks()) {
		detail := fmt.Sprintf("bucket %q (a %T) can't check a row that is only read", b.bucket.Name(), b.bucket)
		return deadline, &UnsupportedError{Op: "transact", Setting: "kv.Checker", Detail: detail}
	}
	return deadline, nil
}

// readAgain reads some keys, and returns errStale if one has changed. The next attempt then begins with those reads.
func (tx *transaction) readAgain(ctx context.Context, keys []string) error {
	again, err := tx.readAll(ctx, keys)
	if err != nil {
		return err
	}

	changed := slices.IndexFunc(again, func(r *txRead) bool { return r.last.Version != tx.byKey[r.key].last.Version })
	if changed < 0 {
		return nil
	}
	tx.passOn(again)
	return tx.stale(keys[changed])
}

// readAll reads some of the transaction's keys concurrently.
func (tx *transaction) readAll(ctx context.Context, keys []string) ([]*txRead, error) {
	again := make([]*txRead, len(keys))
	return again, eachRead(ctx, len(keys), func(ctx context.Context, i int) (err error) {
		again[i], err = tx.byKey[keys[i]].w.readForTransaction(ctx, keys[i])
		return err
	})
}

// passOn gives some reads to the next attempt.
func (tx *transaction) passOn(reads []*txRead) {
	if tx.reread == nil {
		tx.reread = map[string]*txRead{}
	}
	for _, r := range reads {
		tx.reread[r.key] = r
	}
}

// confirm returns nil if all rows were as they were read at one moment of the transaction, and otherwise errStale.
//
// Each revision that was read is older than this call. If it is still the key's last one later, it was at the start of
// this call. A single read has no other to agree with, so it only has to come from a current stream leader.
func (tx *transaction) confirm(ctx context.Context) error {
	current := make([]kv.Entry, len(tx.reads))
	err := eachRead(ctx, len(tx.reads), func(ctx context.Context, i int) (err error) {
		r := tx.reads[i]
		if len(tx.reads) == 1 && !r.isLikely {
			current[i], err = bucket.ConfirmEntry(ctx, r.w.bucket, r.key, r.last, r.during)
		} else {
			current[i], err = bucket.CurrentEntry(ctx, r.w.bucket, r.key)
		}
		return err
	})
	if err != nil {
		return err
	}
	for i, r := range tx.reads {
		if current[i].Version != r.last.Version || r.mayBeOutdated(ctx) {
			return tx.stale(r.key)
		}
	}
	return nil
}

// eachRead makes n reads concurrently, and returns the first error as that of a transaction.
func eachRead(ctx context.Context, n int, read func(ctx context.Context, i int) error) error {
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(transactionReads)
	for i := range n {
		reads.Go(func() error { return read(ctx, i) })
	}
	if err := reads.Wait(); err != nil {
		return fmt.Errorf("transact: find out whether its rows have changed: %w", classified(err))
	}
	return nil
}

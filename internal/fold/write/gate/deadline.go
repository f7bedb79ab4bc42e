package gate

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/runtime/kv"
)

// This file keeps a write from changing a row's deadline by accident, and an earlier value from outliving that.

// Lifetime says how an operation gets its TTL.
type Lifetime uint8

const (
	// Given means that its options have the TTL.
	Given Lifetime = iota
	// Keep means that the row keeps its deadline.
	Keep
	// Unstated is like Keep, but a row with a deadline must keep its value too. One caller renames a key that is
	// retiring, and another confirms a hold, so neither default would be safe.
	Unstated
)

// ErrHasDeadline matches a *DeadlineError.
var ErrHasDeadline = errors.New("the row has a deadline")

// DeadlineError refuses an update that changes a row with a deadline, and does not say what becomes of that.
type DeadlineError struct {
	Key     string
	Expires time.Time
}

func (e *DeadlineError) Error() string {
	const text = "key %q expires at %s, and the update does not say whether it still should"
	return fmt.Sprintf(text, e.Key, e.Expires.UTC().Format(time.RFC3339))
}

func (*DeadlineError) Unwrap() error { return ErrHasDeadline }

// Hint returns advice for the programmer.
func (*DeadlineError) Hint() string {
	return "write with fold.KeepTTL() to keep the deadline, fold.WithTTL(d) to set another, " +
		"or fold.WithTTL(0) to make the row permanent"
}

// Keeping returns o with the deadline of the value old.
func Keeping(o kv.PutOptions, old *kv.Update) kv.PutOptions {
	o.TTL, o.Expires = old.TTL, old.Deadline()
	if old.TTL < 0 {
		o.TTL = bulk.TTLNever
	}
	return o
}

// Outlives reports whether the value old may stay in a key's history after one with the options o has expired. It
// would then be the key's value again.
func Outlives(old *kv.Update, o kv.PutOptions) bool {
	switch {
	case old.Op != kv.OpPut, o.TTL <= 0:
		return false
	case old.TTL <= 0:
		return true
	case o.Expires != 0:
		return old.Deadline() > o.Expires
	}
	return old.Lifetime() > o.TTL
}

// oldReads limits the concurrent reads of a batch's keys.
const oldReads = 16

func (a *admission) settleDeadlines(ctx context.Context) error {
	var unread []int
	for i := range a.ops {
		op := &a.ops[i]
		if op.Kind == kv.BatchDelete || op.Kind == kv.BatchCreate || (op.Lifetime == Given && op.Put.TTL <= 0) {
			continue
		}
		switch {
		case op.Old != nil:
			if err := settleDeadline(op, op.Old); err != nil {
				return a.refuse(i, err)
			}
		case !a.settleByNode(op):
			unread = append(unread, i)
		}
	}
	if len(unread) == 0 {
		return nil
	}
	return a.readDeadlines(ctx, unread)
}

// settleByNode reports whether the node's row is enough to settle op, which spares the common writes a read.
func (a *admission) settleByNode(op *Op) bool {
	if a.Rows == nil {
		return false
	}
	if log, _ := a.Rows.Log(); log.Mirror && !log.Markers.MessageTTL { // it ignores the TTLs of its origin
		return false
	}
	row := a.Rows.Row(op.Key)
	if op.Lifetime == Given && row.TTL > 0 && row.TTL <= op.Put.TTL { // a renewal
		return true
	}
	isExpected := !op.At.IsUnknown() && row.Revision == op.At.Seq()
	return isExpected && row.TTL <= 0 && settleDeadline(op, row.update(op.Key)) == nil
}

func (s Served) update(key string) *kv.Update {
	return &kv.Update{
		Op: kv.OpPut, Key: key, Value: s.Value, ContentType: s.ContentType, Version: kv.Revision(s.Revision),
		UnixNano: s.UnixNano, TTL: s.TTL,
	}
}

// readDeadlines settles the operations at some positions by the bucket, if its settings call for that.
func (a *admission) readDeadlines(ctx context.Context, positions []int) error {
	fail := func(i int, err error) error {
		return a.refuse(i, bucket.NotWritten(fmt.Errorf("read the row's deadline: %w", err)))
	}
	hasTTLs, hasHistory, err := a.ttlSettings(ctx)
	if err != nil {
		return fail(positions[0], err)
	}
	if !hasTTLs {
		return nil
	}

	var reads errgroup.Group
	reads.SetLimit(oldReads)
	errs := make([]error, len(positions))
	for n, i := range positions {
		op := &a.ops[i]
		if op.Lifetime == Given && !hasHistory {
			continue
		}
		reads.Go(func() error {
			old, err := a.currentRow(ctx, op.Key)
			if err != nil {
				errs[n] = fail(i, err)
			} else if err := settleDeadline(op, old); err != nil {
				errs[n] = a.refuse(i, err)
			}
			return nil
		})
	}
	_ = reads.Wait() // errs has the errors, in the order of the operations
	return cmp.Or(errs...)
}

// currentRow returns a key's kept row if it has one, and otherwise its last message.
func (a *admission) currentRow(ctx context.Context, key string) (*kv.Update, error) {
	last, err := a.lastMessage(ctx, key)
	if err == nil && a.Rows != nil && bucket.LeavesRow(last.Op) {
		if row := a.Rows.Row(key); row.MeetsConditions {
			return row.update(key), nil
		}
	}
	return last, err
}

func (a *admission) ttlSettings(ctx context.Context) (hasTTLs, hasHistory bool, err error) {
	var log kv.LogInfo
	isKnown := false
	if a.Rows != nil {
		log, isKnown = a.Rows.Log()
	}
	origin, err := bulk.OriginOf(ctx, a.Bucket)
	if err != nil {
		return false, false, err
	}
	if nats, ok := origin.(bulk.Bucket); ok {
		hasTTLs, hasHistory, err = nats.Bulk().TTLSettings(ctx)
		return hasTTLs || log.Markers.MessageTTL, hasHistory, err
	}
	if !isKnown {
		log, err = a.Bucket.Info(ctx)
	}
	return log.Markers.MessageTTL, log.Retention.History, err
}

// settleDeadline sets the options of op, which replaces old.
func settleDeadline(op *Op, old *kv.Update) error {
	willConflict := op.Kind == kv.BatchUpdate && op.At != old.Version
	if old.Op != kv.OpPut || willConflict {
		return nil
	}
	if op.Lifetime == Unstated && old.TTL > 0 && !op.hasValueOf(old) {
		return &DeadlineError{Key: op.Key, Expires: time.Unix(0, old.Deadline())}
	}
	if op.Lifetime != Given {
		op.Put = Keeping(op.Put, old)
	}
	op.Put.Purge = Outlives(old, op.Put)
	return nil
}

func (op *Op) hasValueOf(old *kv.Update) bool {
	if op.Put.ContentType == old.ContentType && bytes.Equal(op.Value, old.Value) {
		return true
	}
	before, errBefore := op.Table.DecodeNew(old.Value, old.ContentType)
	after, errAfter := op.Table.DecodeNew(op.Value, op.Put.ContentType)
	return errBefore == nil && errAfter == nil && proto.Equal(before, after)
}

package gate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/fold/write/claims"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/runtime/kv"
)

// This file refuses a write that gives a row a unique value which another row has. claim.go deals with the
// writes that are too recent for that.

// ErrDuplicate means that two rows would have one key, or one value in a unique index.
var ErrDuplicate = errors.New("duplicate")

// DuplicateError names neither the value nor the other row in its text, since either may be a secret or another
// tenant's.
type DuplicateError struct {
	Index string
	// rival is not exported, so that no logger prints it.
	rival string
}

func (e *DuplicateError) Error() string {
	return fmt.Sprintf("%v: another row has the same value in the unique index %s", ErrDuplicate, e.Index)
}

func (*DuplicateError) Unwrap() error { return ErrDuplicate }

// Hint returns advice for the programmer.
func (*DuplicateError) Hint() string {
	return "choose another value; to move one between rows, write both rows in one batch or plan"
}

// RivalOf returns the key of the other row, for a caller who may read it.
func RivalOf(e *DuplicateError) string { return e.rival }

// uniqueValue is one value that an operation gives its row.
type uniqueValue struct {
	index.Value
	// at is the operation's position. isChecked is false if it may be a duplicate, or if the row has it already.
	at        int
	isChecked bool
}

func valuesOf(x *index.Table, u *kv.Update) []index.Value {
	if u == nil || u.Op != kv.OpPut {
		return nil
	}
	return x.ValuesOf(u.Key, u.Value, u.ContentType)
}

// lapseMargin allows for a write's way to the server, and for nodes that end a row a second early.
const lapseMargin = 4 * time.Second

// revives reports whether op extends a deadline that has passed, or is about to. Nodes end a row at its deadline, and
// the server removes it only later, so another row may take its values in between.
func (a *admission) revives(op *Op, deadline int64) bool {
	keepsDeadline := op.Put.TTL > 0 && op.Put.Expires != 0 && op.Put.Expires <= deadline
	if deadline == 0 || keepsDeadline || op.Table.Schema.OutlivesTTLs {
		return false
	}
	return time.Unix(0, deadline).Sub(a.serverTime()) < lapseMargin
}

// serverTime goes by the local clock in a writer without a node.
func (a *admission) serverTime() time.Time {
	if own, ok := a.Rows.(OwnRows); ok {
		return own.ServerTime()
	}
	return time.Now()
}

// valuesKeptBy returns the values of a message that op may keep without a check. old may be nil.
func (a *admission) valuesKeptBy(op *Op, old *kv.Update) []index.Value {
	if old == nil || a.revives(op, old.Deadline()) {
		return nil
	}
	return valuesOf(op.Indexes, old)
}

// addValues adds the unique values of operation i.
func (a *admission) addValues(i int) {
	op := &a.ops[i]
	if op.Kind == kv.BatchDelete {
		return
	}
	values := op.Indexes.ValuesOf(op.Key, op.Value, op.Put.ContentType)
	if len(values) == 0 {
		return
	}

	if a.takers == nil {
		a.takers = map[string]int{}
	}
	had := a.valuesKeptBy(op, op.Old)
	for _, v := range values {
		isChecked := !op.AllowsDuplicates && !slices.Contains(had, v) // an existing duplicate stays editable
		a.values = append(a.values, uniqueValue{Value: v, at: i, isChecked: isChecked})
		a.takers[v.Tuple]++
	}
}

func (a *admission) claimOf(v *uniqueValue) claims.Claim {
	return claims.Claim{Value: v.Tuple, Key: a.ops[v.at].Key}
}

// claim must precede the search for rivals, since the node forgets an earlier claim once its index has the row.
func (a *admission) claim() Pass {
	if len(a.values) == 0 || a.Rows == nil {
		return Pass{}
	}
	all := make([]claims.Claim, len(a.values))
	for i := range a.values {
		all[i] = a.claimOf(&a.values[i])
	}
	return Pass{claim: a.Rows.Claim(all), rows: a.Rows}
}

// checkUnique needs duplicates. own may be nil.
func (a *admission) checkUnique(ctx context.Context, own *claims.Write) error {
	for i := range a.values {
		v := &a.values[i]
		if !v.isChecked {
			continue
		}
		rival, err := a.duplicateOf(ctx, v, own)
		switch {
		case errors.Is(err, kv.ErrConflict):
			return a.refuse(v.at, err)
		case err != nil:
			return a.failCheck(v, err)
		case rival != nil:
			return a.refuse(v.at, &DuplicateError{Index: v.Index, rival: rival.Key})
		}
	}
	if a.sawExpired { // or a lookup on this node would find two rows
		a.Rows.AwaitExpiries(ctx)
	}
	return nil
}

func (a *admission) failCheck(v *uniqueValue, err error) error {
	return a.refuse(v.at, bucket.NotWritten(fmt.Errorf("check the unique index %s: %w", v.Index, err)))
}

// duplicateOf returns another row that has the value, if that is new to its own row. Otherwise it returns nil.
func (a *admission) duplicateOf(ctx context.Context, v *uniqueValue, own *claims.Write) (*Rival, error) {
	rivals := slices.Clone(a.duplicates[v.Tuple])
	if own != nil {
		claimed, err := own.Rivals(ctx, a.claimOf(v), a.isRewritten)
		if err != nil {
			return nil, err
		}
		for _, key := range claimed {
			rivals = append(rivals, Rival{Key: key})
		}
	}
	if len(rivals) == 0 && a.takers[v.Tuple] == 1 {
		return nil, nil
	}

	op := &a.ops[v.at]
	if isHarmless, err := a.addsNoDuplicate(ctx, op, v); isHarmless || err != nil {
		return nil, err
	}
	if a.takers[v.Tuple] > 1 {
		isTaker := func(other uniqueValue) bool { return other.Tuple == v.Tuple && other.at != v.at }
		return &Rival{Key: a.ops[a.values[slices.IndexFunc(a.values, isTaker)].at].Key}, nil
	}
	return a.firstDuplicate(ctx, op.Indexes, v.Tuple, rivals)
}

// firstDuplicate returns the first of some rivals that still has a value, or nil.
func (a *admission) firstDuplicate(ctx context.Context, x *index.Table, tuple string, rivals []Rival) (*Rival, error) {
	isWanted := func(v index.Value) bool { return v.Tuple == tuple }
	for i, rival := range rivals {
		if rival.isConfirmed {
			return &rivals[i], nil
		}
		h, err := a.holdingOf(ctx, rival.Key, rival.Served)
		if err != nil {
			return nil, err
		}
		if h.isServed || slices.ContainsFunc(valuesOf(x, h.last), isWanted) {
			return &rivals[i], nil
		}
	}
	return nil, nil
}

// addsNoDuplicate reports whether the row of op has the value already, or the bucket will refuse op anyway. Its caller
// then expects a conflict. The row may be gone when a create arrives, so for that it returns the conflict itself.
func (a *admission) addsNoDuplicate(ctx context.Context, op *Op, v *uniqueValue) (bool, error) {
	row, began := a.row(op.Key), time.Now()
	own, err := a.holdingOf(ctx, op.Key, row)
	if err != nil {
		return false, err
	}
	if op.Kind == kv.BatchUpdate && op.Old == nil && !row.Exists() { // it may replace a row that other nodes keep
		kept, err := FindKept(ctx, a.Keeper, op.Key, own.last, began)
		if err != nil {
			return false, err
		} else if kept != nil {
			own.last = &kept.Update
		}
	}
	if slices.Contains(a.valuesKeptBy(op, own.last), v.Value) {
		return true, nil
	}
	if own.isServed {
		q := &Query{Table: op.Table, Indexes: op.Indexes, Tuples: [][]byte{[]byte(v.Tuple)}}
		rivals, err := a.Rows.Rivals(ctx, q)
		if err != nil || slices.ContainsFunc(rivals, func(r Rival) bool { return r.Key == op.Key }) {
			return true, err
		}
	}

	exists, version := own.last.Op == kv.OpPut, own.last.Version
	switch {
	case !bucket.LeavesRow(own.last.Op):
	case row.MeetsConditions:
		exists, version = true, kv.Revision(row.Revision)
	case op.Old != nil && op.Old.Op == kv.OpPut: // it may be a row that other nodes keep
		exists, version = true, op.Old.Version
	}
	switch {
	case op.IsPlanned:
	case op.Kind == kv.BatchCreate && exists && op.Table.Schema.Owner == nil: // a session may create its own row again
		return true, &kv.ExistsError{Key: op.Key, Current: version}
	case op.Kind == kv.BatchUpdate && op.At.IsUnknown() && exists:
		return true, &kv.ConflictError{Key: op.Key, Current: version}
	case op.Kind == kv.BatchUpdate && !op.At.IsUnknown():
		return op.At != version, nil
	}
	return false, nil
}

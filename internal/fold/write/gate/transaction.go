package gate

import (
	"context"
	"errors"
	"reflect"
	"sync/atomic"

	"github.com/typedfold/fold/runtime/kv"
)

// This file keeps the function of a transaction from using its bucket in a way that the commit would not cover.

// ErrInTransaction refuses such a read or write.
var ErrInTransaction = errors.New("the call is not part of the transaction whose context it has")

type inTransactionError struct{}

func (inTransactionError) Error() string { return ErrInTransaction.Error() }

func (inTransactionError) Unwrap() error { return ErrInTransaction }

// Hint returns advice for the programmer.
func (inTransactionError) Hint() string {
	return "in the function of Transact, read with GetIn, and write with PutIn or DeleteIn; " +
		"look a key up before Transact and check its row with GetIn, and keep a count in a row"
}

type transactionKey struct{}

// runningFunction is a call of a transaction's function. outer is one on another bucket that has made it, or nil.
type runningFunction struct {
	bucket   kv.Bucket
	outer    *runningFunction
	returned atomic.Bool
}

// BeginTransaction returns the context for one call of a transaction's function. Call end when that has returned,
// since work that it has started may keep the context.
func BeginTransaction(ctx context.Context, b kv.Bucket) (_ context.Context, end func()) {
	f := &runningFunction{bucket: b}
	f.outer, _ = ctx.Value(transactionKey{}).(*runningFunction)
	return context.WithValue(ctx, transactionKey{}, f), func() { f.returned.Store(true) }
}

// CheckOutsideTransaction returns an error if ctx is that of a running function of a transaction on b.
func CheckOutsideTransaction(ctx context.Context, b kv.Bucket) error {
	for f, _ := ctx.Value(transactionKey{}).(*runningFunction); f != nil; f = f.outer {
		if !f.returned.Load() && SameBucket(f.bucket, b) {
			return inTransactionError{}
		}
	}
	return nil
}

// SameBucket reports whether a and b are equal or, if they are not comparable, have the same name.
func SameBucket(a, b kv.Bucket) bool {
	if a == nil || b == nil || !reflect.ValueOf(a).Comparable() || !reflect.ValueOf(b).Comparable() {
		return a != nil && b != nil && a.Name() == b.Name()
	}
	return a == b
}

package foldtest_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/testkit"
	billingv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/billing/v1"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// changes are the calls that may begin with the node's row. Each passes the account a to f, and stores it.
var changes = map[string]func(w *bank, f func(*billingv1.Account) error) error{
	"Mutate": func(w *bank, f func(*billingv1.Account) error) error {
		_, err := w.accounts.Mutate(w.Context(), accountKey("a"),
			func(a *billingv1.Account, _ bool) (*billingv1.Account, error) {
				w.calls++
				return a, f(a)
			})
		return err
	},
	"Transact": func(w *bank, f func(*billingv1.Account) error) error {
		return w.transact(func(ctx context.Context, b *fold.Batch) error {
			a := w.get(ctx, b, "a")
			err := f(a)
			w.accounts.PutIn(b, a)
			return err
		})
	},
}

func increment(a *billingv1.Account) error {
	a.Balance++
	return nil
}

// putUnseen writes the account a as another process would. The node learns of it a little later.
func (w *bank) putUnseen(balance int64) {
	synctest.Wait()
	w.log.Inject(kvtest.Fault{At: kvtest.PointDelivery, Delay: 100 * time.Millisecond})
	w.putInLog(balance)
}

func (w *bank) putInLog(balance int64) {
	w.log.Set("account.a", fmt.Sprintf(`{"id": "a", "balance": "%d"}`, balance))
}

// wantReads checks whether the bucket is read while f runs.
func (w *bank) wantReads(want bool, f func()) {
	w.Helper()
	before := w.log.Calls(kvtest.PointRead)
	f()
	if got := w.log.Calls(kvtest.PointRead) - before; (got > 0) != want {
		w.Errorf("got %d reads of the bucket; want any: %t", got, want)
	}
}

func TestOnlyABusyNodeBeginsAChangeWithItsOwnRow(t *testing.T) {
	for name, change := range changes {
		inBank(t, name, func(w *bank) {
			w.wantReads(false, func() { w.want(change(w, increment), nil, 1, "a=101 b=100") })

			time.Sleep(2 * time.Second) // on virtual time; an idle node can't tell that its watch is alive
			w.wantReads(true, func() { w.want(change(w, increment), nil, 2, "a=102 b=100") })
		})
	}
}

func TestMutateBeginsWithARowThatHasATTLOnlyToReplaceThat(t *testing.T) {
	for name, c := range map[string]struct {
		stored, written time.Duration
		reads           bool
	}{
		"a renewal":               {stored: time.Hour, written: time.Hour},
		"a deadline that is kept": {stored: time.Hour, reads: true},
		"a deadline that is near": {stored: 2 * time.Second, written: time.Hour, reads: true},
	} {
		inBank(t, name, func(w *bank) {
			testkit.Value(w.With(fold.WithTTL(c.stored)).Account.Put(w.Context(), &billingv1.Account{Id: "a"}))
			if c.written != 0 {
				w.accounts = w.With(fold.WithTTL(c.written)).Account
			}
			w.wantReads(c.reads, func() { testkit.Must(w, changes["Mutate"](w, increment)) })
		})
	}
}

func TestAStaleRowOfTheNodeDecidesNothing(t *testing.T) {
	for name, change := range changes {
		inBank(t, name+" writes", func(w *bank) {
			w.putUnseen(5)
			w.want(change(w, increment), nil, 2, "a=6 b=100")

			w.putUnseen(7) // after a miss, the next calls read the bucket
			w.want(change(w, increment), nil, 3, "a=8 b=100")
		})

		inBank(t, name+" declines", func(w *bank) {
			w.putUnseen(5)
			w.want(change(w, func(a *billingv1.Account) error {
				if a.Balance == 100 {
					return errRefused
				}
				return increment(a)
			}), nil, 2, "a=6 b=100")
		})

		inBank(t, name+" is refused", func(w *bank) {
			w.putUnseen(5)
			w.log.Inject(kvtest.Fault{At: kvtest.PointWrite, Err: bucket.ErrTooLarge})
			w.want(change(w, increment), nil, 2, "a=6 b=100")
		})

		inBank(t, name+" is refused with the current row", func(w *bank) {
			w.log.Inject(kvtest.Fault{At: kvtest.PointWrite, Err: bucket.ErrTooLarge})
			w.want(change(w, increment), bucket.ErrTooLarge, 1, "a=100 b=100")
		})
	}
}

// The callers of a busy row hand it on, unless another process competes for it. A stale row is no sign of that.
func TestAStaleRowOfTheNodeIsNoLostRace(t *testing.T) {
	inBank(t, "callers of one row", func(w *bank) {
		const callers = 8
		w.putUnseen(5)
		w.log.Inject(kvtest.Fault{At: kvtest.PointWrite, Delay: time.Millisecond}) // so that all callers queue
		before := w.log.Calls(kvtest.PointRead)

		add := func(a *billingv1.Account, _ bool) (*billingv1.Account, error) { return a, increment(a) }
		var all sync.WaitGroup
		for range callers {
			all.Go(func() { testkit.Value(w.accounts.Mutate(w.Context(), accountKey("a"), add)) })
		}
		all.Wait()
		if reads := w.log.Calls(kvtest.PointRead) - before; reads >= callers {
			w.Errorf("got %d reads for %d callers, want most to hand the row on", reads, callers)
		}
		w.want(nil, nil, 0, "a=13 b=100")
	})
}

// Until its next audit, a node may overlook a rewind, and have another value than the bucket at the same revision.
func TestAChangeReadsARowFromBeforeTheOpenWatch(t *testing.T) {
	for name, change := range changes {
		inBank(t, name, func(w *bank) {
			synctest.Wait()
			w.log.Inject(kvtest.Fault{At: kvtest.PointOpen, Unchecked: true, Delay: time.Millisecond})
			w.log.Rewind(0)
			w.putInLog(5)
			w.log.Set("other", "")
			w.put("b", 100)

			testkit.Must(w, change(w, func(a *billingv1.Account) error {
				if a.Balance != 5 {
					w.Errorf("the function got the balance %d, want the bucket's 5", a.Balance)
				}
				return nil
			}))
		})
	}
}

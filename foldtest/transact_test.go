package foldtest_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	billingv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/billing/v1"
	billing "github.com/typedfold/fold/internal/testkit/foldtest/gen/billing/v1/billingv1fold"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	owned "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// bank has a node with the accounts a and b, each with a balance of 100.
type bank struct {
	*testing.T
	*fold.DB[billing.BillingTables]
	log      *kvtest.Log
	accounts billing.AccountReadWriter
	// calls counts those of the transactions' functions.
	calls int
}

func inBank(t *testing.T, name string, test func(*bank), opts ...fold.Option) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			log := kvtest.NewLog(kvtest.Options{Bucket: "billing", Limits: kvtest.Limits{AllowTTL: true}})
			w := &bank{T: t, log: log}
			w.DB = foldtest.Open(t, billing.Billing, append(opts, onBucket(w.log))...)
			w.accounts = w.Tables.Account
			w.put("a", 100)
			w.put("b", 100)
			test(w)
		})
	})
}

func accountKey(id string) billing.AccountKey { return billing.AccountKey{ID: id} }

// put writes as another process would, also during a transaction.
func (w *bank) put(id string, balance int64) {
	testkit.Value(w.accounts.Put(w.Context(), &billingv1.Account{Id: id, Balance: balance}))
}

func (w *bank) transact(f func(context.Context, *fold.Batch) error) error {
	return w.Transact(w.Context(), func(ctx context.Context, b *fold.Batch) error {
		w.calls++
		return f(ctx, b)
	})
}

func (w *bank) get(ctx context.Context, b *fold.Batch, id string) *billingv1.Account {
	account, _, err := w.accounts.GetIn(ctx, b, accountKey(id))
	testkit.Must(w, err)
	return account
}

func (w *bank) add(ctx context.Context, b *fold.Batch, id string, amount int64) {
	account := w.get(ctx, b, id)
	account.Balance += amount
	w.accounts.PutIn(b, account)
}

// want checks the result of a transaction, the calls of its function, and the accounts.
func (w *bank) want(got, wantErr error, calls int, balances string) {
	w.Helper()
	if !errors.Is(got, wantErr) || w.calls != calls {
		w.Errorf("got %v after %d calls, want %v after %d", got, w.calls, wantErr, calls)
	}
	testkit.Must(w, w.Sync(w.Context()))
	var all []string
	for row, err := range w.accounts.List(w.Context(), billing.AccountAll()) {
		testkit.Must(w, err)
		all = append(all, fmt.Sprint(row.Key.ID, "=", row.Value.Balance))
	}
	if got := strings.Join(all, " "); got != balances {
		w.Errorf("got the balances %s, want %s", got, balances)
	}
}

var errRefused = errors.New("refused by the function")

func TestATransactionRunsAgainIfARowThatItReadHasChanged(t *testing.T) {
	for _, c := range []struct {
		name, read string
		change     func(*bank)
		want       string
	}{
		{"a row that it writes", "a", func(w *bank) { w.put("a", 5) }, "a=10 b=100"},
		{"a row that it only reads", "b", func(w *bank) { w.put("b", 5) }, "a=105 b=5"},
		{"a deleted row", "b", func(w *bank) { w.log.Remove("account.b") }, "a=100"},
		{"an absent row", "c", func(w *bank) { w.put("c", 5) }, "a=105 b=100 c=5"},
	} {
		inBank(t, c.name, func(w *bank) {
			err := w.transact(func(ctx context.Context, b *fold.Batch) error {
				w.add(ctx, b, "a", w.get(ctx, b, c.read).Balance)
				if w.calls == 1 {
					c.change(w)
				}
				return nil
			})
			w.want(err, nil, 2, c.want)
		})
	}

	inBank(t, "an absent row that it deletes", func(w *bank) {
		err := w.transact(func(ctx context.Context, b *fold.Batch) error {
			w.add(ctx, b, "a", w.get(ctx, b, "c").Balance)
			w.accounts.DeleteIn(b, accountKey("c"))
			if w.calls == 1 {
				w.put("c", 5)
			}
			return nil
		})
		w.want(err, nil, 2, "a=105 b=100")
	})
}

func TestATransactionWithoutACommitReturnsOnlyForCurrentRows(t *testing.T) {
	for name, result := range map[string]error{"its own error": errRefused, "no writes": nil} {
		inBank(t, name, func(w *bank) {
			var sum int64
			err := w.transact(func(ctx context.Context, b *fold.Batch) error {
				sum = w.get(ctx, b, "a").Balance
				if w.calls == 1 {
					w.put("a", 70)
					w.put("b", 130)
				}
				sum += w.get(ctx, b, "b").Balance
				return result
			})
			w.want(err, result, 2, "a=70 b=130")
			if sum != 200 || err != result {
				w.Errorf("got the sum %d and %v, want 200 and the function's very result", sum, err)
			}
		})
	}

	inBank(t, "a create that has seen a stale row", func(w *bank) {
		err := w.transact(func(ctx context.Context, b *fold.Batch) error {
			w.get(ctx, b, "a")
			w.get(ctx, b, "b")
			w.accounts.CreateIn(b, &billingv1.Account{Id: "b", Balance: 1})
			w.log.Remove("account.b")
			w.log.PurgeMarkers()
			return nil
		})
		w.want(err, nil, 2, "a=100 b=1")
	})
	inBank(t, "an outage before the confirmation", func(w *bank) {
		err := w.transact(func(ctx context.Context, b *fold.Batch) error {
			w.get(ctx, b, "a")
			w.get(ctx, b, "b")
			w.log.Inject(kvtest.Fault{At: kvtest.PointRead, Fail: true})
			return errRefused
		})
		w.want(err, fold.ErrNotWritten, 1, "a=100 b=100")
		if errors.Is(err, errRefused) {
			w.Errorf("got %v, want an error without the unconfirmed one of the function", err)
		}
	})
}

func TestOnlyAChangedReadRunsATransactionAgain(t *testing.T) {
	inBank(t, "an unknown outcome", func(w *bank) {
		foldtest.LoseNextReply(w, w.DB)
		err := w.transact(func(ctx context.Context, b *fold.Batch) error {
			w.add(ctx, b, "a", 1)
			return nil
		})
		w.want(err, fold.ErrOutcomeUnknown, 1, "a=101 b=100")
	})
	for name, isRead := range map[string]bool{"a create of a row that it has read": true, "of another row": false} {
		inBank(t, name, func(w *bank) {
			err := w.transact(func(ctx context.Context, b *fold.Batch) error {
				w.add(ctx, b, "a", 1)
				if isRead {
					w.get(ctx, b, "b")
				}
				w.accounts.CreateIn(b, &billingv1.Account{Id: "b"})
				return nil
			})
			w.want(err, kv.ErrKeyExists, 1, "a=100 b=100")
		})
	}
	inBank(t, "an update at an earlier revision", func(w *bank) {
		earlier, _, _ := w.accounts.GetRow(w.Context(), accountKey("a"))
		w.put("a", 5)
		err := w.transact(func(ctx context.Context, b *fold.Batch) error {
			w.accounts.UpdateIn(b, w.get(ctx, b, "a"), earlier.Rev)
			return nil
		})
		w.want(err, fold.ErrConflict, 1, "a=5 b=100")
	})
	inBank(t, "a duplicate", func(w *bank) {
		testkit.Value(w.Tables.App.Put(w.Context(), &billingv1.App{Account: "a", Name: "x", Host: new("h")}))
		err := w.transact(func(ctx context.Context, b *fold.Batch) error {
			w.add(ctx, b, "b", -1)
			w.Tables.App.PutIn(b, &billingv1.App{Account: "b", Name: "x", Host: new("h")})
			return nil
		})
		w.want(err, fold.ErrDuplicate, 1, "a=100 b=100")
	})
	inBank(t, "a failed read that the function ignores", func(w *bank) {
		err := w.transact(func(ctx context.Context, b *fold.Batch) error {
			w.log.Inject(kvtest.Fault{At: kvtest.PointRead, Fail: true})
			if _, exists, _ := w.accounts.GetIn(ctx, b, accountKey("a")); !exists {
				w.accounts.PutIn(b, &billingv1.Account{Id: "a"})
			}
			return nil
		})
		w.want(err, fold.ErrNotWritten, 1, "a=100 b=100")
	})
	inBank(t, "a row that never stands still", func(w *bank) {
		err := w.transact(func(ctx context.Context, b *fold.Batch) error {
			w.add(ctx, b, "a", 1)
			w.put("a", 100)
			return nil
		})
		w.want(err, fold.ErrConflict, w.calls, "a=100 b=100")
	})
}

func TestATransactionSeesItsOwnWrites(t *testing.T) {
	inBank(t, "a read between two writes", func(w *bank) {
		err := w.transact(func(ctx context.Context, b *fold.Batch) error {
			w.add(ctx, b, "a", -30)
			w.add(ctx, b, "a", 31)
			w.accounts.CreateIn(b, &billingv1.Account{Id: "c", Balance: 1})
			w.add(ctx, b, "c", 1)
			w.accounts.DeleteIn(b, accountKey("b"))
			if _, exists, err := w.accounts.GetIn(ctx, b, accountKey("b")); exists || err != nil {
				w.Errorf("after its delete, got the row (%v), want none", err)
			}
			w.accounts.CreateIn(b, &billingv1.Account{Id: "b", Balance: 7})
			return nil
		})
		w.want(err, nil, 1, "a=101 b=7 c=2")
	})
	inBank(t, "a write after a purge", func(w *bank) {
		err := w.transact(func(ctx context.Context, b *fold.Batch) error {
			w.accounts.DeleteIn(b, accountKey("a"), fold.Purge())
			w.add(ctx, b, "a", 1)
			return nil
		})
		if err == nil || !strings.Contains(err.Error(), "would drop the purge") {
			w.Errorf("got %v, want a refusal that names the purge", err)
		}
		w.want(nil, nil, 1, "a=100 b=100")
	})
	inBank(t, "reads after an invalid write", func(w *bank) {
		err := w.transact(func(ctx context.Context, b *fold.Batch) error {
			w.Tables.Transfer.PutIn(b, &billingv1.Transfer{RequestId: "r", From: "\xff"})
			for _, id := range []string{"a", "b", "a", "b"} {
				w.add(ctx, b, id, 1)
			}
			return nil
		})
		if rejection, ok := errors.AsType[*fold.Rejection](err); !ok || rejection.Key != "transfer.r" {
			w.Errorf("got %v, want the rejection of transfer.r", err)
		}
		w.want(nil, nil, 1, "a=100 b=100")
	})
	inBank(t, "no read between two writes", func(w *bank) {
		err := w.transact(func(ctx context.Context, b *fold.Batch) error {
			from, to := w.get(ctx, b, "a"), w.get(ctx, b, "a")
			from.Balance, to.Balance = from.Balance-30, to.Balance+30
			w.accounts.PutIn(b, from)
			w.accounts.PutIn(b, to)
			return nil
		})
		if !errors.As(err, new(*runtime.DuplicateKeyError)) {
			w.Errorf("got %v, want a *DuplicateKeyError", err)
		}
		w.want(nil, nil, 1, "a=100 b=100")
	})
}

func TestATransactionKeepsWhatItDoesNotKnowOfARow(t *testing.T) {
	addTwice := func(w *bank) error {
		return w.transact(func(ctx context.Context, b *fold.Batch) error {
			w.add(ctx, b, "a", 1)
			w.add(ctx, b, "a", 1)
			return nil
		})
	}
	inBank(t, "members", func(w *bank) {
		foldtest.PutRaw(w, w.DB, "account.a", []byte(`{"id":"a", "plan":"gold", "balance":5}`))
		w.want(addTwice(w), nil, 1, "a=7 b=100")
		got := testkit.Value(w.log.Get(w.Context(), "account.a")).Value
		if want := `{"id":"a", "plan":"gold", "balance":7}`; string(got) != want {
			w.Errorf("got %s, want %s", got, want)
		}
	})
	inBank(t, "the deadline", func(w *bank) {
		testkit.Value(w.With(fold.WithTTL(time.Minute)).Account.Put(w.Context(), &billingv1.Account{Id: "a"}))
		before, _, _ := w.accounts.GetRow(w.Context(), accountKey("a"))
		time.Sleep(10 * time.Second) // virtual
		w.want(addTwice(w), nil, 1, "a=2 b=100")
		if after, _, _ := w.accounts.GetRow(w.Context(), accountKey("a")); !after.Expires.Equal(before.Expires) {
			w.Errorf("the row expires at %v, want %v", after.Expires, before.Expires)
		}
	})
	inBank(t, "a value that can't be decoded is replaced only on purpose", func(w *bank) {
		foldtest.PutRaw(w, w.DB, "account.a", []byte("junk"))
		err := w.transact(func(ctx context.Context, b *fold.Batch) error {
			if _, _, err := w.accounts.GetIn(ctx, b, accountKey("a")); !errors.As(err, new(*fold.Rejection)) {
				w.Errorf("got %v, want a *Rejection", err)
			}
			w.accounts.PutIn(b, &billingv1.Account{Id: "a", Balance: 1})
			return nil
		})
		w.want(err, nil, 1, "a=1 b=100")
	})
}

func firstError[T any](all iter.Seq2[T, error]) error {
	for _, err := range all {
		return err
	}
	return nil
}

func TestATransactionRefusesWhatItsCommitWouldNotCover(t *testing.T) {
	type call = func(context.Context) error
	inBank(t, "calls", func(w *bank) {
		key, all, row := accountKey("a"), billing.AccountAll(), &billingv1.Account{Id: "a", Balance: 100}
		plan := testkit.Value(w.accounts.Plan(w.Context(), []*billingv1.Account{{Id: "p"}}))
		calls := map[string]call{
			"Get":       func(ctx context.Context) error { _, _, err := w.accounts.Get(ctx, key); return err },
			"GetRow":    func(ctx context.Context) error { _, _, err := w.accounts.GetRow(ctx, key); return err },
			"First":     func(ctx context.Context) error { _, _, err := w.accounts.First(ctx, all); return err },
			"GetByHost": func(ctx context.Context) error { _, _, err := w.Tables.App.GetByHost(ctx, "h"); return err },
			"Has":       func(ctx context.Context) error { return errorOf(w.accounts.Has(ctx, key)) },
			"Count":     func(ctx context.Context) error { return errorOf(w.accounts.Count(ctx, all)) },
			"List":      func(ctx context.Context) error { return firstError(w.accounts.List(ctx, all)) },
			"Rejected":  func(ctx context.Context) error { return firstError(w.accounts.Rejected(ctx)) },
			"Watch": func(ctx context.Context) error {
				return firstError(w.accounts.Watch(ctx, nil, fold.WithInitial()))
			},
			"Put":    func(ctx context.Context) error { return errorOf(w.accounts.Put(ctx, row)) },
			"Delete": func(ctx context.Context) error { return w.accounts.Delete(ctx, accountKey("z")) },
			"Mutate": func(ctx context.Context) error {
				same := func(a *billingv1.Account, _ bool) (*billingv1.Account, error) { return a, nil }
				return errorOf(w.accounts.Mutate(ctx, key, same))
			},
			"DeleteAll": func(ctx context.Context) error {
				return errorOf(w.Tables.App.DeleteAll(ctx, billing.AppAll()))
			},
			"Plan":  func(ctx context.Context) error { return errorOf(w.accounts.Plan(ctx, nil)) },
			"Apply": func(ctx context.Context) error { return errorOf(plan.Apply(ctx)) },
			"Commit": func(ctx context.Context) error {
				other := w.NewBatch()
				w.accounts.PutIn(other, row)
				return other.Commit(ctx)
			},
			"Transact": func(ctx context.Context) error {
				return w.Transact(ctx, func(context.Context, *fold.Batch) error { return nil })
			},
		}

		otherBucket := foldtest.Open(w, billing.Billing).Tables.Account
		var kept context.Context
		err := w.transact(func(ctx context.Context, b *fold.Batch) error {
			for name, call := range calls {
				if err := call(ctx); !errors.Is(err, fold.ErrInTransaction) || errors.Is(err, fold.ErrNotWritten) {
					w.Errorf("%s: got %v, want only ErrInTransaction", name, err)
				}
			}
			w.add(ctx, b, "a", 1)
			if err := b.Commit(w.Context()); err == nil {
				w.Error("the function could commit its own batch")
			}
			kept = ctx
			return errors.Join(errorOf(otherBucket.Put(ctx, row)), errorOf(otherBucket.Has(ctx, key)))
		})
		w.want(err, nil, 1, "a=101 b=100")
		for name, call := range calls {
			if err := call(kept); err != nil {
				w.Errorf("%s after the transaction: got %v, want nil", name, err)
			}
		}
		if _, _, err := w.accounts.GetIn(w.Context(), w.NewBatch(), key); err == nil {
			w.Error("GetIn accepts a batch that is not that of a transaction")
		}
	})
}

func TestTheTransactionsOfOneProcessTakeTurns(t *testing.T) {
	inBank(t, "in opposite orders", func(w *bank) {
		const callers = 32
		w.log.Inject(kvtest.Fault{At: kvtest.PointWrite, Times: 10 * callers, Delay: time.Millisecond})
		before := w.log.Calls(kvtest.PointWrite)
		var all sync.WaitGroup
		for i := range callers {
			ids := [][]string{{"a", "b"}, {"b", "a"}}[i%2]
			all.Go(func() {
				testkit.Must(w, w.Transact(w.Context(), func(ctx context.Context, b *fold.Batch) error {
					w.add(ctx, b, ids[0], 1)
					w.add(ctx, b, ids[1], 2)
					return nil
				}))
			})
		}
		all.Wait()
		if got := w.log.Calls(kvtest.PointWrite) - before; got != callers {
			w.Errorf("the bucket got %d batches, want %d, none of them refused", got, callers)
		}
		w.want(nil, nil, 0, "a=148 b=148")
	})
}

func TestATransactionGoesByKeptRows(t *testing.T) {
	withKeptWorlds(t, func(t *testing.T, w *keptWorld) {
		calls := 0
		err := w.Transact(t.Context(), func(ctx context.Context, b *fold.Batch) error {
			blog, _, errBlog := w.Tables.App.GetIn(ctx, b, blogApp)
			shop, exists, errShop := w.Tables.App.GetIn(ctx, b, shopApp)
			if !exists || errBlog != nil || errShop != nil {
				return errors.Join(errRefused, errBlog, errShop)
			}
			if calls++; calls == 1 { // the bucket then shows no trace of this write
				testkit.Value(w.Tables.App.Put(t.Context(), healthyApp(blogApp, "new")))
				w.log.AgeOut(blogApp.String(), false)
			}
			shop.Spec.Origin += " and " + blog.GetSpec().GetOrigin()
			w.Tables.App.PutIn(b, shop)
			return nil
		})
		testkit.Must(t, err)
		w.wantOrigin(shopApp, "old and new")
	})
}

func TestATransactionReadsRowsOutsideTheScope(t *testing.T) {
	inBank(t, "only apps", func(w *bank) {
		testkit.Must(w, w.transact(func(ctx context.Context, b *fold.Batch) error {
			w.add(ctx, b, "a", w.get(ctx, b, "b").Balance)
			return nil
		}))
		if got := testkit.Value(w.log.Get(w.Context(), "account.a")).Value; !strings.Contains(string(got), "200") {
			w.Errorf("got %s, want the balance 200", got)
		}
	}, fold.Scope(billing.AppAll().String()))
}

func TestASessionsTransactionLeavesTheRowsOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, db := t.Context(), foldtest.Open(t, owned.Tunnels)
		mine := testkit.Value(db.StartSession(time.Minute, nil))
		theirs := testkit.Value(db.StartSession(time.Minute, nil))
		synctest.Wait()
		testkit.Value(db.With(theirs).Tunnel.Create(ctx, &ownedv1.Tunnel{Id: "theirs"}))

		tunnels := db.With(mine).Tunnel
		testkit.Must(t, db.Transact(ctx, func(ctx context.Context, b *fold.Batch) error {
			_, _, errTheirs := tunnels.GetIn(ctx, b, owned.TunnelKey{ID: "theirs"})
			tunnels.DeleteIn(b, owned.TunnelKey{ID: "theirs"})
			row, _, errMine := tunnels.GetIn(ctx, b, owned.TunnelKey{ID: "mine"})
			tunnels.PutIn(b, row)
			return errors.Join(errTheirs, errMine)
		}))

		wantOwner := func(id, want string) {
			t.Helper()
			if row, _, err := db.Tables.Tunnel.Get(ctx, owned.TunnelKey{ID: id}); row.GetSession() != want {
				t.Errorf("the row %s belongs to %q (%v), want %q", id, row.GetSession(), err, want)
			}
		}
		wantOwner("theirs", theirs.ID())
		wantOwner("mine", mine.ID())
		testkit.Must(t, errors.Join(mine.Close(ctx), db.Sync(ctx)))
		wantOwner("mine", "")
	})
}

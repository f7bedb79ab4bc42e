package samples_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	ledgerv1 "github.com/typedfold/fold/examples/ledger/gen/ledger/v1"
	"github.com/typedfold/fold/examples/ledger/gen/ledger/v1/ledgerv1fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/foldtest"
)

func TestRouteNeedsAnOrigin(t *testing.T) {
	origins := fold.Derive(routesv1fold.RouteDesc, func(row *routesv1.Route) (string, error) {
		if row.GetOrigin() == "" {
			return "", errors.New("no origin")
		}
		return row.GetOrigin(), nil
	})
	db := foldtest.Open(t, routesv1fold.Edge, origins.Option())

	_, err := db.Tables.Route.Put(t.Context(), &routesv1.Route{Tenant: "acme", Domain: "shop.example"})
	isRejected := errors.As(err, new(*fold.Rejection))
	isStored := errors.As(err, new(*fold.WrittenError))
	if !isRejected || isStored {
		t.Fatalf("got %v, want a refusal", err)
	}
}

func TestJunkIsRejected(t *testing.T) {
	db := foldtest.Open(t, routesv1fold.Edge)
	key := routesv1fold.RouteKey{Tenant: "acme", Domain: "shop.example"}
	foldtest.PutRaw(t, db, key.String(), []byte("junk"))

	if got := db.Status().RejectedKeys; got != 1 {
		t.Errorf("got %d rejected keys, want 1", got)
	}
}

func TestRetryAndRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := foldtest.Open(t, routesv1fold.Edge)
		if _, err := db.Tables.Route.Put(t.Context(), &routesv1.Route{Tenant: "acme", Domain: "shop.example"}); err != nil {
			t.Fatal(err)
		}
		var calls atomic.Int32
		ensure := func(context.Context, routesv1fold.RouteKey, *routesv1.Route) error {
			if calls.Add(1) == 1 {
				return errors.New("the provider is down")
			}
			return fold.CallAgainAfter(time.Minute)
		}
		go db.Tables.Route.Reconcile(t.Context(), ensure) // returns when the test ends

		after := func(d time.Duration, want int32) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			if got := calls.Load(); got != want {
				t.Fatalf("%d calls, want %d", got, want)
			}
		}
		after(400*time.Millisecond, 1) // the first call fails
		after(time.Second, 2)          // the retry succeeds
		after(50*time.Second, 2)       // nothing is due yet
		after(10*time.Second, 3)       // the call that CallAgainAfter asked for
	})
}

func TestFirstDeposit(t *testing.T) {
	apply := func(tx *ledgerv1fold.LedgerTx, record ledgerv1fold.LedgerRecord) error {
		deposit := record.Value.GetDeposit()
		return tx.Account.Put(&ledgerv1.Account{Id: deposit.GetAccount(), Cents: deposit.GetCents()})
	}
	ledger := foldtest.OpenProjection(t, ledgerv1fold.ProjectLedger, apply)
	entry := &ledgerv1.Entry{Event: &ledgerv1.Entry_Deposit{Deposit: &ledgerv1.Deposit{Account: 1, Cents: 5}}}
	if err := ledger.Append(t.Context(), entry); err != nil {
		t.Fatal(err)
	}
	account, _, err := ledger.Tables.Account.Get(t.Context(), ledgerv1fold.AccountKey{ID: 1})
	if err != nil || account.GetCents() != 5 {
		t.Fatal(account, err)
	}
}

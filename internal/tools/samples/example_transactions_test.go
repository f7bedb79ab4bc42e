package samples_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	billingv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/billing/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/billing/v1/billingv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

type billingDB = fold.DB[billingv1fold.BillingTables]

func transfer(ctx context.Context, db *billingDB, t *billingv1.Transfer) error {
	if t.RequestId == "" || t.Amount <= 0 {
		return errors.New("a transfer needs a request ID and a positive amount")
	}
	return db.Transact(ctx, func(ctx context.Context, b *fold.Batch) error {
		done, isDone, err := db.Tables.Transfer.GetIn(ctx, b, billingv1fold.TransferKey{RequestID: t.RequestId})
		if isDone && !proto.Equal(done, t) {
			return errors.New("another transfer has this request ID")
		}
		if err != nil || isDone {
			return err
		}
		db.Tables.Transfer.PutIn(b, t)

		add := func(id string, amount int64) error {
			account, exists, err := db.Tables.Account.GetIn(ctx, b, billingv1fold.AccountKey{ID: id})
			switch {
			case err != nil:
				return err
			case !exists:
				return fmt.Errorf("there is no account %q", id)
			case account.Balance+amount < 0:
				return fmt.Errorf("%s has only %d", id, account.Balance)
			}
			account.Balance += amount
			db.Tables.Account.PutIn(b, account)
			return nil
		}
		if err := add(t.From, -t.Amount); err != nil {
			return err
		}
		return add(t.To, t.Amount)
	})
}

func createApp(ctx context.Context, db *billingDB, app *billingv1.App) error {
	return db.Transact(ctx, func(ctx context.Context, b *fold.Batch) error {
		account, _, err := db.Tables.Account.GetIn(ctx, b, billingv1fold.AccountKey{ID: app.Account})
		if err != nil {
			return err
		}
		if account.Apps >= account.Quota {
			return fmt.Errorf("%s may have only %d apps", app.Account, account.Quota)
		}
		account.Apps++
		db.Tables.Account.PutIn(b, account)
		db.Tables.App.CreateIn(b, app)
		return nil
	})
}

// openBilling opens a bucket with the accounts acme and globex.
func openBilling() (context.Context, *billingDB, func()) {
	ctx, nc, dir, stop := sandbox.Start()
	db, err := fold.Open(ctx, nc, dir, billingv1fold.Billing, fold.CreateBucket(fold.BucketConfig{}))
	if err != nil {
		log.Fatal(err)
	}
	putAccounts(ctx, db)
	return ctx, db, func() {
		defer stop()
		if err := db.Close(); err != nil {
			log.Fatal(err)
		}
	}
}

func putAccounts(ctx context.Context, db *billingDB) {
	for _, id := range []string{"acme", "globex"} {
		if _, err := db.Tables.Account.Put(ctx, &billingv1.Account{Id: id, Balance: 100, Quota: 2}); err != nil {
			log.Fatal(err)
		}
	}
}

func printBalances(ctx context.Context, db *billingDB) {
	for row, err := range db.Tables.Account.List(ctx, billingv1fold.AccountAll()) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(row.Key.ID, row.Value.Balance)
	}
}

func Example_readmeTransact() {
	ctx, db, stop := openBilling()
	defer stop()
	accounts := db.Tables.Account
	changes := map[billingv1fold.AccountKey]int64{{ID: "acme"}: -30, {ID: "globex"}: 30}

	err := db.Transact(ctx, func(ctx context.Context, b *fold.Batch) error {
		for key, amount := range changes {
			account, exists, err := accounts.GetIn(ctx, b, key)
			if err != nil {
				return err
			}
			if account.Balance += amount; !exists || account.Balance < 0 {
				return errors.New("transfer refused")
			}
			accounts.PutIn(b, account)
		}
		return nil
	})
	fmt.Println(err)
	printBalances(ctx, db)
	// Output:
	// <nil>
	// acme 70
	// globex 130
}

func Example_transactionsTransfer() {
	ctx, db, stop := openBilling()
	defer stop()
	for _, t := range []*billingv1.Transfer{
		{RequestId: "r1", From: "acme", To: "globex", Amount: 60},
		{RequestId: "r1", From: "acme", To: "globex", Amount: 60},
		{RequestId: "r2", From: "acme", To: "globex", Amount: 60},
		{RequestId: "r3", From: "acme", To: "acme", Amount: 10},
	} {
		fmt.Println(t.RequestId, transfer(ctx, db, t))
	}
	printBalances(ctx, db)
	// Output:
	// r1 <nil>
	// r1 <nil>
	// r2 acme has only 40
	// r3 <nil>
	// acme 40
	// globex 160
}

func Example_transactionsQuota() {
	ctx, db, stop := openBilling()
	defer stop()
	for _, name := range []string{"shop", "shop", "blog", "wiki"} {
		err := createApp(ctx, db, &billingv1.App{Account: "acme", Name: name})
		if errors.Is(err, fold.ErrConflict) {
			err = errors.New("it exists")
		}
		fmt.Println(name, err)
	}
	// Output:
	// shop <nil>
	// shop it exists
	// blog <nil>
	// wiki acme may have only 2 apps
}

func TestARepeatedTransferMovesTheMoneyOnce(t *testing.T) {
	ctx, db := t.Context(), foldtest.Open(t, billingv1fold.Billing)
	putAccounts(ctx, db)
	request := &billingv1.Transfer{RequestId: "r1", From: "acme", To: "globex", Amount: 30}

	foldtest.LoseNextReply(t, db)
	if err := transfer(ctx, db, request); !errors.Is(err, fold.ErrOutcomeUnknown) {
		t.Fatalf("got %v, want an unknown outcome", err)
	}
	if err := errors.Join(transfer(ctx, db, request), db.Sync(ctx)); err != nil {
		t.Fatal(err)
	}

	account, _, err := db.Tables.Account.Get(ctx, billingv1fold.AccountKey{ID: "acme"})
	if account.GetBalance() != 70 {
		t.Errorf("got the balance %d (%v), want 70", account.GetBalance(), err)
	}
}

package main

import (
	"errors"
	"slices"
	"testing"

	ledgerv1 "github.com/typedfold/fold/examples/ledger/gen/ledger/v1"
	"github.com/typedfold/fold/examples/ledger/gen/ledger/v1/ledgerv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
)

func TestANegativeAmountMovesNoMoney(t *testing.T) {
	ctx := testkit.Context(t)
	ledger := foldtest.OpenProjection(t, ledgerv1fold.ProjectLedger, apply)
	deposit := func(account uint32, cents int64) *ledgerv1.Entry {
		d := &ledgerv1.Deposit{Account: account, Cents: cents}
		return &ledgerv1.Entry{Event: &ledgerv1.Entry_Deposit{Deposit: d}}
	}
	testkit.Must(t, ledger.Append(ctx, deposit(1, 100), deposit(2, 100)))

	negative := &ledgerv1.Transfer{Id: "a", From: 1, To: 2, Cents: -500}
	if err := transfer(ctx, ledger.Tables, negative); !errors.Is(err, errAmount) {
		t.Errorf("got %v, want %v", err, errAmount)
	}
	// Another writer may not have checked.
	_ = ledger.Append(ctx, deposit(1, -500), &ledgerv1.Entry{Event: &ledgerv1.Entry_Transfer{Transfer: negative}})
	b, err := booksOf(ctx, ledger.Tables)
	if err != nil || b.Records != 4 || !slices.Equal(b.Balances, []int64{100, 100}) {
		t.Errorf("got %+v, %v; want the balances unchanged after 4 records", b, err)
	}
}

package main

import (
	"context"
	"errors"

	"github.com/typedfold/fold"
	ledgerv1 "github.com/typedfold/fold/examples/ledger/gen/ledger/v1"
	"github.com/typedfold/fold/examples/ledger/gen/ledger/v1/ledgerv1fold"
)

// version must change whenever apply computes other rows from the same records.
const version = "2"

// apply updates the rows for one record. It checks no balance: transfer did that before the record was appended.
func apply(tx *ledgerv1fold.LedgerTx, r ledgerv1fold.LedgerRecord) error {
	if d := r.Value.GetDeposit(); d != nil {
		if d.Cents <= 0 {
			return fold.RejectRecord(errAmount)
		}
		return add(tx, d.Account, d.Cents)
	}
	if t := r.Value.GetTransfer(); t != nil {
		if t.Cents <= 0 {
			return fold.RejectRecord(errAmount)
		}
		return errors.Join(add(tx, t.From, -t.Cents), add(tx, t.To, t.Cents), tx.Receipt.Put(&ledgerv1.Receipt{Id: t.Id, Record: r.SeqNum}))
	}
	return fold.RejectRecord(errors.New("neither a deposit nor a transfer"))
}

func add(tx *ledgerv1fold.LedgerTx, id uint32, cents int64) error {
	account, _, err := tx.Account.Get(ledgerv1fold.AccountKey{ID: id})
	if err != nil {
		return err
	}
	return tx.Account.Put(&ledgerv1.Account{Id: id, Cents: account.GetCents() + cents})
}

var (
	errAmount   = errors.New("the amount must be positive") // a negative transfer would take the receiver's money
	errDeclined = errors.New("insufficient funds, or no such account")
)

// transfer makes a transfer unless it has been made, or would overdraw the account. Any number of nodes may call it at once.
func transfer(ctx context.Context, p *ledgerv1fold.LedgerProjection, t *ledgerv1.Transfer) error {
	if t.Cents <= 0 {
		return errAmount
	}
	_, err := p.Decide(ctx, func(v ledgerv1fold.LedgerView) ([]*ledgerv1.Entry, error) {
		made, err1 := v.Receipt.Has(ctx, ledgerv1fold.ReceiptKey{ID: t.Id})
		from, _, err2 := v.Account.Get(ctx, ledgerv1fold.AccountKey{ID: t.From})
		open, err3 := v.Account.Has(ctx, ledgerv1fold.AccountKey{ID: t.To})
		if err := errors.Join(err1, err2, err3); err != nil || made {
			return nil, err
		}
		if !open || from.GetCents() < t.Cents {
			return nil, errDeclined
		}
		return []*ledgerv1.Entry{{Event: &ledgerv1.Entry_Transfer{Transfer: t}}}, nil
	})
	return err
}

// books is the balance of every account, in order, after a number of records.
type books struct {
	Records  uint64
	Balances []int64
}

func booksOf(ctx context.Context, p *ledgerv1fold.LedgerProjection) (b books, err error) {
	snap, err := p.Snapshot()
	if err != nil {
		return b, err
	}
	defer func() { _ = snap.Close() }()
	b.Records = snap.Cursor().Revision()
	for row, err := range p.At(snap).Account.List(ctx, ledgerv1fold.AccountAll()) {
		if err != nil {
			return b, err
		}
		b.Balances = append(b.Balances, row.Value.Cents)
	}
	return b, nil
}

// Sum returns the money in all accounts.
func (b books) Sum() (cents int64) {
	for _, balance := range b.Balances {
		cents += balance
	}
	return cents
}

package samples_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/client"
	ledgerv1 "github.com/typedfold/fold/examples/ledger/gen/ledger/v1"
	"github.com/typedfold/fold/examples/ledger/gen/ledger/v1/ledgerv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
	"github.com/typedfold/fold/server"
)

func Example_projections() {
	ctx, nc, dir, stop := sandbox.Start()
	defer stop()
	url, stopNova := projectionsServer(ctx, nc.ConnectedUrl())
	defer stopNova()
	projectionsCreate(ctx, url)

	apply := func(tx *ledgerv1fold.LedgerTx, r ledgerv1fold.LedgerRecord) error {
		deposit := r.Value.GetDeposit()
		if deposit == nil {
			return nil
		}
		if deposit.Cents <= 0 {
			return fold.RejectRecord(errors.New("a deposit must be positive"))
		}
		account, _, err := tx.Account.Get(ledgerv1fold.AccountKey{ID: deposit.Account})
		if err != nil {
			return err
		}
		return tx.Account.Put(&ledgerv1.Account{Id: deposit.Account, Cents: account.GetCents() + deposit.Cents})
	}

	stream, p, err := projectionsOpen(ctx, url, dir, apply)
	if err != nil {
		log.Fatal(err)
	}

	deposit := func(cents int64) *ledgerv1.Entry {
		return &ledgerv1.Entry{Event: &ledgerv1.Entry_Deposit{Deposit: &ledgerv1.Deposit{Account: 7, Cents: cents}}}
	}
	seq, err := stream.Append(ctx, deposit(40), deposit(-5))
	if err != nil {
		log.Fatal(err)
	}
	if err := p.WaitApplied(ctx, seq); err != nil {
		log.Fatal(err)
	}
	key := ledgerv1fold.AccountKey{ID: 7}
	account, _, err := p.Tables.Account.Get(ctx, key)
	fmt.Println("balance:", account.GetCents(), err)

	for rejection, err := range p.Rejected(ctx) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("record %d: %v\n", rejection.Revision-1, rejection.Err)
	}

	for range 2 {
		_, err := p.Tables.Decide(ctx, func(v ledgerv1fold.LedgerView) ([]*ledgerv1.Entry, error) {
			account, _, err := v.Account.Get(ctx, key)
			if err != nil {
				return nil, err
			}
			if account.GetCents()+40 > 100 {
				return nil, errors.New("over the limit")
			}
			return []*ledgerv1.Entry{deposit(40)}, nil
		})
		fmt.Println("deposit:", err)
	}

	if err := p.Close(); err != nil {
		log.Fatal(err)
	}
	p, err = fold.OpenProjection(ctx, stream, dir, ledgerv1fold.ProjectLedger, apply, fold.Version("2"))
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close()
	if err := p.WaitHydrated(ctx); err != nil { // returns after the rebuild
		log.Fatal(err)
	}

	report, err := p.Replay(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("version %s: %d records, %d rows differ\n", report.Version, report.Cursor, report.Differences)
	// Output:
	// balance: 40 <nil>
	// record 1: a deposit must be positive
	// deposit: <nil>
	// deposit: over the limit
	// version 2: 3 records, 0 rows differ
}

// projectionsOpen is the start of the guide's program.
func projectionsOpen(
	ctx context.Context, url, dir string, apply func(*ledgerv1fold.LedgerTx, ledgerv1fold.LedgerRecord) error,
) (*ledgerv1fold.LedgerStream, *fold.Projection[*ledgerv1fold.LedgerProjection], error) {
	c, err := client.New(url)
	if err != nil {
		log.Fatal(err)
	}
	const addr = "nova://bank/ledger"
	stream := ledgerv1fold.NewLedgerStream(c, addr)
	p, err := fold.OpenProjection(ctx, stream, dir, ledgerv1fold.ProjectLedger, apply, fold.Version("1"))
	return stream, p, err
}

// projectionsCreate does what nova create does.
func projectionsCreate(ctx context.Context, url string) {
	c, err := client.New(url)
	if err != nil {
		log.Fatal(err)
	}
	if err := c.CreateStream(ctx, "nova://bank/ledger", client.StreamConfig{}); err != nil {
		log.Fatal(err)
	}
}

// projectionsServer starts what nova serve does.
func projectionsServer(ctx context.Context, natsURL string) (url string, stop func()) {
	s, err := server.Open(ctx, server.Config{URL: natsURL}, server.Options{})
	if err != nil {
		log.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- s.Serve(l) }()
	return "http://" + l.Addr().String(), func() {
		if err := s.Shutdown(ctx); err != nil {
			log.Fatal(err)
		}
		<-ended
	}
}

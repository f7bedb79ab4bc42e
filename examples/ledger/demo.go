package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/client"
	ledgerv1 "github.com/typedfold/fold/examples/ledger/gen/ledger/v1"
	"github.com/typedfold/fold/examples/ledger/gen/ledger/v1/ledgerv1fold"
	"github.com/typedfold/fold/examples/quickstart/streamdemo"
)

const (
	opening = 100_00 // cents in each account
	// patience bounds the wait for a node.
	patience = 2 * time.Minute
)

// demo sends random transfers to the nodes, and kills them.
type demo struct {
	options
	out       io.Writer
	server    string
	stream    *ledgerv1fold.LedgerStream
	processes []*process
	due       chan struct{} // signals the next kill

	mu      sync.Mutex
	answers map[string]bool // by a transfer's ID: whether it was made
	tally
}

type tally struct {
	Made, Declined, Repeated uint64
	Latest                   []answer
}

type answer struct {
	*ledgerv1.Transfer
	Made bool
}

func (d *demo) run(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp("", "ledger-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	var stopServer func() error
	if d.server, stopServer, err = streamdemo.Start(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stopServer()) }()
	if err := d.openAccounts(ctx); err != nil {
		return err
	}
	for i := range d.nodes {
		name := fmt.Sprint("node-", i+1)
		p := &process{Name: name, Store: filepath.Join(dir, name)}
		if err := p.start(d.server); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, p.stop()) }()
		d.processes = append(d.processes, p)
	}
	url, stopPage, err := serve(d.listen, d.page())
	if err != nil {
		return err
	}
	defer stopPage()
	fmt.Fprintf(d.out, "page: %s\nstores: %s\nCtrl-C stops and checks the books.\n", url, dir)
	if err := d.play(ctx); err != nil {
		return err
	}
	return d.audit(context.WithoutCancel(ctx))
}

func (d *demo) openAccounts(ctx context.Context) error {
	c, err := client.New(d.server)
	if err != nil {
		return err
	}
	if err := c.CreateStream(ctx, address, client.StreamConfig{}); err != nil {
		return err
	}
	d.stream = ledgerv1fold.NewLedgerStream(c, address)
	var entries []*ledgerv1.Entry
	for id := range uint32(d.accounts) {
		entries = append(entries, &ledgerv1.Entry{Event: &ledgerv1.Entry_Deposit{Deposit: &ledgerv1.Deposit{Account: id, Cents: opening}}})
	}
	for batch := range slices.Chunk(entries, 1000) {
		if _, err := d.stream.Append(ctx, batch...); err != nil {
			return err
		}
	}
	return nil
}

// play runs until the last kill or the end of ctx, and then until every transfer has its answer.
func (d *demo) play(ctx context.Context) error {
	g, healthy := errgroup.WithContext(context.WithoutCancel(ctx))
	ctx, stop := context.WithCancel(ctx)
	defer context.AfterFunc(healthy, stop)()
	for i, p := range d.processes {
		g.Go(func() (err error) {
			random, accounts := rand.New(rand.NewPCG(uint64(i), 0)), uint32(d.accounts)
			for n := 1; err == nil && pause(ctx, d.pace); n++ {
				from := random.Uint32N(accounts)
				to := (from + 1 + random.Uint32N(accounts-1)) % accounts
				err = d.send(healthy, p, &ledgerv1.Transfer{Id: fmt.Sprint(p.Name, "-", n), From: from, To: to, Cents: 1 + random.Int64N(opening)})
			}
			return err
		})
	}
	g.Go(func() (err error) {
		defer stop()
		for n := 0; n < d.kills && err == nil; n++ {
			select {
			case <-d.due:
				err = d.restart(healthy, d.processes[n%d.nodes])
			case <-ctx.Done():
				return nil
			}
		}
		return err
	})
	return g.Wait()
}

// send repeats a transfer until the node answers.
func (d *demo) send(ctx context.Context, p *process, t *ledgerv1.Transfer) error {
	made, attempts := false, uint64(0)
	if err := retry(ctx, func(ctx context.Context) error {
		attempts++
		err := p.call(ctx, http.MethodPost, "/transfers", t, nil)
		made = err == nil
		if errors.Is(err, errDeclined) {
			return nil
		}
		return err
	}); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.answers[t.Id] = made
	if made {
		d.Made++
		p.Made.Add(1)
	} else {
		d.Declined++
	}
	d.Repeated += min(attempts-1, 1)
	d.Latest = append([]answer{{t, made}}, d.Latest[:min(len(d.Latest), 7)]...)
	if len(d.answers)%d.every == 0 && len(d.due) == 0 {
		d.due <- struct{}{}
	}
	return nil
}

// restart kills a node, starts it again, and checks its books without waiting for it to catch up.
func (d *demo) restart(ctx context.Context, p *process) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	p.kill()
	if err := p.start(d.server); err != nil {
		return err
	}
	b, err := p.books(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintf(d.out, "kill -9 %s: back at record %d with %s\n", p.Name, b.Records, money(b.Sum()))
	if !d.balanced(b) {
		return fmt.Errorf("the books of %s do not balance", p.Name)
	}
	select {
	case <-d.due: // let it work before the next kill
	default:
	}
	return nil
}

// balanced reports whether the books hold the deposits, which are the first records, and no account is overdrawn.
func (d *demo) balanced(b books) bool {
	return b.Sum() == min(int64(b.Records), int64(d.accounts))*opening && !slices.ContainsFunc(b.Balances, func(c int64) bool { return c < 0 })
}

// audit computes the books from the stream by itself, and compares them with the answers and with each node.
func (d *demo) audit(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	want := books{Balances: slices.Repeat([]int64{opening}, d.accounts), Records: uint64(d.accounts)}
	for r, err := range d.stream.Read(ctx, client.ReadOptions{SeqNum: want.Records}) {
		if err != nil {
			return err
		}
		t := r.Value.GetTransfer()
		if !d.answers[t.GetId()] {
			return fmt.Errorf("record %d is a transfer that was declined, or made before: %v", r.SeqNum, t)
		}
		delete(d.answers, t.Id)
		want.Records++
		want.Balances[t.To] += t.Cents
		if want.Balances[t.From] -= t.Cents; want.Balances[t.From] < 0 {
			return fmt.Errorf("record %d overdraws account %d", r.SeqNum, t.From)
		}
	}
	if found := want.Records - uint64(d.accounts); found != d.Made {
		return fmt.Errorf("the stream has %d of %d acknowledged transfers", found, d.Made)
	}
	for _, p := range d.processes {
		if err := retry(ctx, func(ctx context.Context) error {
			b, err := p.books(ctx)
			if err == nil && (b.Records != want.Records || !slices.Equal(b.Balances, want.Balances)) {
				err = fmt.Errorf("the balances of %s at record %d are not those of the stream at %d", p.Name, b.Records, want.Records)
			}
			return err
		}); err != nil {
			return err
		}
	}
	fmt.Fprintf(d.out, "ok: %d transfers, each in the stream once; %d declined; %d repeated after a kill; no account overdrawn; %s on every node\n",
		d.Made, d.Declined, d.Repeated, money(want.Sum()))
	return nil
}

func retry(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		if err := f(ctx); err == nil || !pause(ctx, 10*time.Millisecond) {
			return err
		}
	}
}

// pause waits for d, and reports whether ctx is still alive.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

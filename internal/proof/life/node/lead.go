package node

import (
	"context"
	"errors"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/life/record"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
)

const (
	leaderTTL = 3 * time.Second
	// termLength is how long a leader stays before it resigns, until the node is quiet.
	termLength = 12 * time.Second
	orderEvery = 200 * time.Millisecond
)

// keepCampaigning leads whenever it can. After each term it goes on writing, as a leader does that has not noticed its end.
func (n *node) keepCampaigning(ctx context.Context) {
	for ctx.Err() == nil {
		call := record.Record{Kind: record.Campaign, Start: time.Now()}
		term, err := n.control.Campaign(ctx, leaderTTL)
		call.Finish(err)
		if err != nil {
			if ctx.Err() == nil {
				n.add(call)
			}
			return
		}
		call.Term, call.View = n.stamp(), &record.View{Start: time.Now()}
		if call.View.Rows, err = n.orders(context.Background()); err != nil {
			call.View.Err = err.Error()
		}
		call.View.End = time.Now()
		n.add(call)

		l := &leader{name: call.Term, term: term, orders: n.control.With(term).Order}
		n.leader.Store(l)
		n.lead(l)
		n.leader.Store(nil)
		term.Resign()
		n.outstay(ctx, l)
	}
}

// leader is one term of this process.
type leader struct {
	name   string
	term   *fold.Term
	orders lifev1fold.OrderReadWriter
}

// lead writes until the term ends or is due to end.
func (n *node) lead(l *leader) {
	ctx := l.term.Context()
	for due := time.Now().Add(termLength); pause(ctx, orderEvery); {
		if n.quiet.Load() {
			continue
		}
		if time.Now().After(due) {
			return
		}
		_ = n.order(ctx, l.name, l.orders) // it is recorded
	}
}

// outstay writes under a term that has ended, until the bucket refuses that or a TTL has passed.
func (n *node) outstay(ctx context.Context, l *leader) {
	for due := time.Now().Add(leaderTTL); time.Now().Before(due) && !n.quiet.Load() && ctx.Err() == nil; pause(ctx, orderEvery/4) {
		if errors.Is(n.order(ctx, l.name, l.orders), fold.ErrFencedOut) {
			return
		}
	}
}

// keepOrderingWithoutTerm writes the leader's rows without being elected. That works until the first leader is.
func (n *node) keepOrderingWithoutTerm(ctx context.Context) {
	for wait := orderEvery; pause(ctx, wait) && !n.quiet.Load(); {
		if errors.Is(n.order(ctx, record.NoTerm, n.control.Tables.Order), fold.ErrFencedOut) {
			wait = 10 * orderEvery
		}
	}
}

// order writes a new row to the bucket control.
func (n *node) order(ctx context.Context, term string, orders lifev1fold.OrderReadWriter) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	call, stamp := record.Record{Kind: record.Order, Start: time.Now(), Term: term}, n.stamp()
	rev, err := orders.Put(ctx, &lifev1.Order{Term: term, Id: stamp, Stamp: stamp})
	call.Finish(err)
	call.Refused = errors.Is(err, fold.ErrFencedOut)
	call.Wrote = []record.Row{{Key: lifev1fold.OrderKey{Term: term, ID: stamp}.String(), Rev: rev.Seq(), Stamp: stamp}}
	n.add(call)
	return err
}

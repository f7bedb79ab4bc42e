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

// keepCampaigning leads whenever it can, with Lead and Campaign in turn. After each term it goes on writing, as a leader does that
// has not noticed its end.
func (n *node) keepCampaigning(ctx context.Context) {
	for turn := n.Site; ctx.Err() == nil; turn++ {
		oneTerm := n.leadOnce
		if turn%2 == 1 {
			oneTerm = n.campaignOnce
		}
		call := record.Record{Kind: record.Campaign, Start: time.Now()}
		l, err := oneTerm(ctx, call)
		if err != nil {
			if ctx.Err() == nil {
				call.Finish(err)
				n.add(call)
			}
			return
		}
		n.outstay(ctx, l)
	}
}

func (n *node) campaignOnce(ctx context.Context, call record.Record) (*leader, error) {
	term, err := n.control.Node.Campaign(ctx, leaderTTL)
	if err != nil {
		return nil, err
	}
	defer term.Resign()
	return n.serveTerm(call, term), nil
}

func (n *node) leadOnce(ctx context.Context, call record.Record) (l *leader, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	err = n.control.Lead(ctx, leaderTTL, func(_ context.Context, term *fold.Term) error {
		defer cancel()
		l = n.serveTerm(call, term)
		return nil
	})
	if l == nil {
		return nil, err
	}
	return l, nil
}

// serveTerm records a call that has just won, and leads.
func (n *node) serveTerm(call record.Record, term *fold.Term) *leader {
	call.Finish(nil)
	call.Term, call.View = n.stamp(), viewOf(n.orders)
	n.add(call)
	l := &leader{name: call.Term, term: term, orders: n.control.With(term).Order}
	n.leader.Store(l)
	defer n.leader.Store(nil)
	n.lead(l)
	return l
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
		n.rewriteBusyOrder(ctx, l.orders)
	}
}

// rewriteBusyOrder overwrites the busy row of the bucket control. The end of a life compares it.
func (n *node) rewriteBusyOrder(ctx context.Context, orders lifev1fold.OrderReadWriter) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	_, _ = orders.Put(ctx, &lifev1.Order{Term: record.BusyTerm, Id: "0", Stamp: n.stamp()}) // the term may have ended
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

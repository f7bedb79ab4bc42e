package partitions

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/partitions/judge"
)

// transactions is the workload Transactions. It has the clients and the rows of Uniques.
type transactions struct{ uniques }

func (t *transactions) pace() pace {
	return pace{clients: nodelessClient + 1, every: 200 * time.Millisecond, inFlight: 4, verbs: []judge.Verb{
		judge.Put, judge.Delete, judge.Mutate, judge.Transact, judge.Transact, judge.Transact, judge.Transact,
		judge.Transact, judge.Transact,
	}}
}

// transactionsPerBurst is how rarely a transaction comes with others.
const transactionsPerBurst = 6

// call makes some transactions at once, which each write another row and read the same one.
func (t *transactions) call(ctx context.Context, client int, verb judge.Verb, r *rand.Rand) (last *judge.Call) {
	if verb != judge.Transact || r.IntN(transactionsPerBurst) != 0 {
		return t.uniques.call(ctx, client, verb, r)
	}
	var all sync.WaitGroup
	defer all.Wait()
	rows := r.Perm(2 * rowsPerTenant)
	for _, row := range rows[1 : 1+burstSize] {
		own := rand.New(rand.NewPCG(r.Uint64(), 0))
		c := t.begin(t.clientName(client), verb, own)
		all.Go(func() { t.finish(c, t.clients[client].transact(ctx, c, own, []int{row, rows[0]}, 1)) })
		last = c
	}
	return last
}

// transact reads some rows, and writes the first few of them.
func (n contender) transact(ctx context.Context, c *judge.Call, r *rand.Rand, rows []int, writes int) error {
	declines := writes == 0 && r.IntN(2) == 0
	var batch *fold.Batch
	err := n.inTransaction(ctx, func(ctx context.Context, b *fold.Batch) error {
		batch, c.Read, c.Wants = b, map[string]string{}, map[string][]string{}
		for i, row := range rows {
			key := serviceKey(row)
			old, _, err := n.writer.GetIn(ctx, b, key)
			if err != nil {
				return err
			}
			c.Read[key.String()], _ = parseStamp(old.GetStamp())
			if i < writes {
				n.writer.PutIn(b, want(c, key, oneOf(r, valuesOf(old), nil, nextValues(r, valuesOf(old)))))
			}
		}
		if declines {
			return errDeclined
		}
		return nil
	})
	if batch != nil {
		c.Rev = batch.Revision().Seq()
	}
	return err
}

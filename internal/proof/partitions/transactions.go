package partitions

import (
	"context"
	"math/rand/v2"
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

// transact reads two or three rows, and writes none, one or two of them.
func (n contender) transact(ctx context.Context, c *judge.Call, r *rand.Rand) error {
	rows, writes := r.Perm(2 * rowsPerTenant)[:2+r.IntN(2)], r.IntN(3)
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

package node

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/life/record"
	pairsv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/pairs/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/pairs/v1/pairsv1fold"
)

var errUnwanted = errors.New("this stamp is unwanted")

// followed is one map of the tables Left and Right, made only of what the function of Follow gets.
type followed struct {
	mu   sync.Mutex
	rows map[string]record.Row // also those that were deleted
}

func (f *followed) apply(_ context.Context, c fold.Changes) error {
	rights := fold.Events(c, pairsv1fold.RightDesc)
	for _, e := range rights {
		if e.New.GetStamp() == record.Unwanted {
			return fold.Reject(e, errUnwanted)
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, e := range fold.Events(c, pairsv1fold.LeftDesc) {
		key := e.Key.String()
		f.rows[key] = record.Row{Key: key, Rev: e.Rev.Seq(), Stamp: e.New.GetStamp(), Deleted: e.New == nil}
	}
	for _, e := range rights {
		key := e.Key.String()
		f.rows[key] = record.Row{Key: key, Rev: e.Rev.Seq(), Stamp: e.New.GetStamp(), Deleted: e.New == nil}
	}
	return nil
}

func (f *followed) all() []record.Row {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Collect(maps.Values(f.rows))
}

// readPairs reads both tables, and then the map.
func (n *node) readPairs(left pairsv1fold.LeftTable, right pairsv1fold.RightTable) (p record.Pairs, err error) {
	ctx := context.Background() // reads are local, and must work while the node shuts down
	for row, err := range left.List(ctx, pairsv1fold.LeftAll()) {
		if err != nil {
			return p, err
		}
		p.Tables = append(p.Tables, record.Row{Key: row.Key.String(), Rev: row.Rev.Seq(), Stamp: row.Value.GetStamp()})
	}
	for row, err := range right.List(ctx, pairsv1fold.RightAll()) {
		if err != nil {
			return p, err
		}
		p.Tables = append(p.Tables, record.Row{Key: row.Key.String(), Rev: row.Rev.Seq(), Stamp: row.Value.GetStamp()})
	}
	p.Map = n.followed.all()
	return p, nil
}

// changePairs puts or deletes both rows of a pair in one batch. Or it puts or purges a row that belongs to no pair.
func (n *node) changePairs(ctx context.Context, random *rand.Rand) (err error) {
	const lone = "lone"
	left, right := n.pairs.Left, n.pairs.Right
	id, stamp := strconv.Itoa(random.IntN(record.PairCount)), n.stamp()
	switch random.IntN(5) {
	case 0:
		_, err = left.Put(ctx, &pairsv1.Left{Id: lone, Stamp: stamp})
		return err
	case 1:
		_, err = left.DeleteRev(ctx, pairsv1fold.LeftKey{ID: lone}, fold.Purge())
		return err
	case 2:
		batch := n.edge.NewBatch()
		left.DeleteIn(batch, pairsv1fold.LeftKey{ID: id})
		right.DeleteIn(batch, pairsv1fold.RightKey{ID: id})
		return batch.Commit(ctx)
	default:
		batch := n.edge.NewBatch()
		left.PutIn(batch, &pairsv1.Left{Id: id, Stamp: stamp})
		right.PutIn(batch, &pairsv1.Right{Id: id, Stamp: stamp})
		return batch.Commit(ctx)
	}
}

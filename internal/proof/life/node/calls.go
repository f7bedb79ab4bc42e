package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/life/record"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
)

// longestPause is the most that a node waits between two calls.
const longestPause = 300 * time.Millisecond

// keepCalling makes one random call on the bucket edge after another.
func (n *node) keepCalling(ctx context.Context, random *rand.Rand) {
	busyKey := func() string { return record.BusyKeys[random.IntN(len(record.BusyKeys))] }
	for pause(ctx, time.Duration(random.Int64N(int64(longestPause)))) && !n.quiet.Load() {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		switch choice := random.IntN(27); {
		case choice < 3 || n.Role == record.Reader:
			n.sync(ctx)
		case choice < 10:
			n.put(ctx, busyKey())
		case choice < 13:
			n.waitApplied(ctx, busyKey())
		case choice < 17:
			n.commit(ctx)
		case choice < 19:
			n.update(ctx)
		case choice < 22:
			_ = n.changePairs(ctx, random) // it may fail while a server is faulty; the views show what was stored
		case choice < 24:
			n.mutate(ctx)
		case choice < 26:
			// The lock is of another bucket, and may fail while a server is faulty.
			_ = n.tunnels.Lock(ctx, "counter", leaderTTL, func(ctx context.Context) error {
				n.transact(ctx)
				return nil
			})
		default:
			n.createAndDelete(ctx, random.IntN(briefKeys))
		}
		cancel()
	}
}

// item returns the value for a key such as item.busy.0.
func item(key, stamp string) *lifev1.Item {
	group, id, _ := strings.Cut(strings.TrimPrefix(key, "item."), ".")
	return &lifev1.Item{Group: group, Id: id, Stamp: stamp}
}

func (n *node) sync(ctx context.Context) {
	call := record.Record{Kind: record.Sync, Start: time.Now()}
	n.finish(call, n.edge.Sync(ctx))
}

func (n *node) put(ctx context.Context, key string) {
	call, stamp := record.Record{Kind: record.Write, Start: time.Now()}, n.stamp()
	rev, err := n.edge.Tables.Item.Put(ctx, item(key, stamp))
	call.Wrote = []record.Row{{Key: key, Rev: rev.Seq(), Stamp: stamp}}
	n.finish(call, err)
}

// revision is a revision that came from another client.
type revision uint64

func (r revision) Seq() uint64 { return uint64(r) }

// waitApplied writes with plain nats.go, and waits for that revision.
func (n *node) waitApplied(ctx context.Context, key string) {
	write, stamp := record.Record{Kind: record.PlainWrite, Start: time.Now()}, n.stamp()
	ack, err := n.js.Publish(ctx, "$KV."+record.Edge+"."+key, fmt.Appendf(nil, `{"stamp":%q}`, stamp))
	if err != nil {
		return
	}
	write.Wrote = []record.Row{{Key: key, Rev: ack.Sequence, Stamp: stamp}}
	write.Finish(nil)
	n.add(write)

	call := record.Record{Kind: record.WaitApplied, Start: time.Now(), Revision: ack.Sequence}
	n.finish(call, n.edge.WaitApplied(ctx, revision(ack.Sequence)))
}

func (n *node) commit(ctx context.Context) {
	call, stamp := record.Record{Kind: record.Commit, Start: time.Now()}, n.stamp()
	items, batch := n.edge.Tables.Item, n.edge.NewBatch()
	for _, key := range record.BatchKeys {
		items.PutIn(batch, item(key, stamp))
	}
	err := batch.Commit(ctx)
	for _, key := range record.BatchKeys {
		value := item(key, stamp)
		rev, _ := items.RevIn(batch, lifev1fold.ItemKey{Group: value.Group, ID: value.Id})
		call.Wrote = append(call.Wrote, record.Row{Key: key, Rev: rev.Seq(), Stamp: stamp})
	}
	n.finish(call, err)
}

// update replaces the counter at the revision that this node reads. It waits in between, so that nodes get in each other's way.
func (n *node) update(ctx context.Context) {
	value := item(record.CounterKey, n.stamp())
	old, ok, err := n.edge.Tables.Item.GetRow(ctx, lifev1fold.ItemKey{Group: value.Group, ID: value.Id})
	if err != nil || !ok || !pause(ctx, longestPause/2) {
		return // the views show a read that fails, and a row that is missing
	}
	call := record.Record{Kind: record.Write, Start: time.Now(), Revision: old.Rev.Seq()}
	rev, err := n.edge.Tables.Item.Update(ctx, value, old.Rev)
	call.Wrote = []record.Row{{Key: record.CounterKey, Rev: rev.Seq(), Stamp: value.Stamp}}
	call.Refused = errors.Is(err, fold.ErrConflict)
	n.finish(call, err)
}

var errNoCounter = errors.New("the counter has no row")

// mutate replaces the counter, and records the value that its function has seen last.
func (n *node) mutate(ctx context.Context) {
	value, call := item(record.CounterKey, n.stamp()), record.Record{Kind: record.Write, Start: time.Now()}
	key := lifev1fold.ItemKey{Group: value.Group, ID: value.Id}
	rev, err := n.edge.Tables.Item.Mutate(ctx, key, func(old *lifev1.Item, exists bool) (*lifev1.Item, error) {
		if !exists {
			return nil, errNoCounter
		}
		call.Replaced, old.Stamp = old.Stamp, value.Stamp
		return old, nil
	})
	call.Wrote = []record.Row{{Key: record.CounterKey, Rev: rev.Seq(), Stamp: value.Stamp}}
	n.finish(call, err)
}

// transact is mutate as a transaction, which also reads a busy row.
func (n *node) transact(ctx context.Context) {
	value, call := item(record.CounterKey, n.stamp()), record.Record{Kind: record.Write, Start: time.Now()}
	items, key := n.edge.Tables.Item, lifev1fold.ItemKey{Group: value.Group, ID: value.Id}
	busy := item(record.BusyKeys[0], "")
	var last *fold.Batch
	err := n.edge.Transact(ctx, func(ctx context.Context, b *fold.Batch) error {
		if _, _, err := items.GetIn(ctx, b, lifev1fold.ItemKey{Group: busy.Group, ID: busy.Id}); err != nil {
			return err
		}
		old, exists, err := items.GetIn(ctx, b, key)
		if err != nil || !exists {
			return cmp.Or(err, errNoCounter)
		}
		last, call.Replaced, old.Stamp = b, old.Stamp, value.Stamp
		items.PutIn(b, old)
		return nil
	})

	call.Wrote = []record.Row{{Key: record.CounterKey, Stamp: value.Stamp}}
	if last != nil {
		rev, _ := items.RevIn(last, key)
		call.Wrote[0].Rev = rev.Seq()
	}
	n.finish(call, err)
}

// briefKeys is the number of keys that the nodes of one site create and delete.
const briefKeys = 8

// createAndDelete gives a key a short life.
func (n *node) createAndDelete(ctx context.Context, number int) {
	stamp := n.stamp()
	key := lifev1fold.ItemKey{Group: "brief", ID: fmt.Sprintf("%d-%d", n.Site, number)}
	call := record.Record{Kind: record.Write, Start: time.Now()}
	rev, err := n.edge.Tables.Item.Create(ctx, &lifev1.Item{Group: key.Group, Id: key.ID, Stamp: stamp})
	call.Wrote = []record.Row{{Key: key.String(), Rev: rev.Seq(), Stamp: stamp}}
	n.finish(call, err)

	now := time.Now()
	n.add(record.Record{Kind: record.Deleting, Start: now, End: now, Wrote: []record.Row{{Key: key.String(), Deleted: true}}})
	call = record.Record{Kind: record.Write, Start: now}
	if number == 0 { // the table has a secret field, so every node erases this row from its files
		rev, err = n.edge.Tables.Item.DeleteRev(ctx, key, fold.Purge())
	} else {
		rev, err = n.edge.Tables.Item.DeleteRev(ctx, key)
	}
	call.Wrote = []record.Row{{Key: key.String(), Rev: rev.Seq(), Deleted: true}}
	n.finish(call, err)
}

package partitions

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/partitions/judge"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
)

// keys is the number of rows for which the clients contend.
const keys = 12

// tables is the workloads Registers and Fenced.
type tables struct {
	bucketLoad
	fenced  bool
	batches bool // the server has them
	nodes   []*node
}

type node struct {
	*fold.DB[lifev1fold.ControlTables]
	byToken sync.Map // of lifev1fold.OrderReadWriter
}

// orders returns the table with a writer that presents a token. A program keeps its writer too.
func (n *node) orders(token string) lifev1fold.OrderReadWriter {
	if token == "" {
		return n.Tables.Order
	}
	orders, _ := n.byToken.LoadOrStore(token, n.With(fold.WithFencingToken(token)).Order)
	return orders.(lifev1fold.OrderReadWriter)
}

func (t *tables) pace() pace {
	p := pace{clients: 2 * size, every: 80 * time.Millisecond, inFlight: 16, verbs: []judge.Verb{
		judge.Put, judge.Create, judge.Update, judge.Update, judge.Delete, judge.Mutate, judge.Mutate,
		judge.Decline, judge.Decline, judge.Get, judge.Get,
	}}
	if t.batches {
		p.verbs = append(p.verbs, judge.Batch)
	}
	if t.fenced {
		p.takeover = 900 * time.Millisecond
	}
	return p
}

func (t *tables) start(ctx context.Context, w *world) error {
	if err := t.create(ctx, w.admins[0], 0); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for i := range t.pace().clients {
		db, err := openNode(ctx, w, &t.bucketLoad, lifev1fold.Control)
		if err != nil {
			return err
		}
		t.nodes = append(t.nodes, &node{DB: db})
		if t.fenced && i == 0 { // the empty token avoids the exception for a bucket's first fence
			install := func(ctx context.Context) error { _, err := db.Fence(ctx, ""); return err }
			if err := retry(ctx, install); err != nil {
				return fmt.Errorf("install the empty token: %w", err)
			}
		}
	}
	return nil
}

func (t *tables) call(ctx context.Context, client int, verb judge.Verb, r *rand.Rand) *judge.Call {
	n := t.nodes[client]
	c := t.begin(t.clientName(client), verb, r)
	var err error
	if verb == judge.Fence {
		var rev fold.Seq
		rev, err = n.Fence(ctx, c.ID)
		c.Rev = rev.Seq()
	} else {
		err = n.perform(ctx, c, lifev1fold.OrderKey{Term: "row", ID: fmt.Sprint(r.IntN(keys))})
	}
	t.finish(c, err)
	return c
}

// perform makes a call on a row.
func (n *node) perform(ctx context.Context, c *judge.Call, key lifev1fold.OrderKey) error {
	c.Key = key.String()
	if c.Verb == judge.Get {
		if err := n.Sync(ctx); err != nil {
			return err
		}
	}
	orders, value := n.orders(c.Token), &lifev1.Order{Term: key.Term, Id: key.ID, Stamp: c.ID}
	row, exists, err := orders.GetRow(ctx, key)
	if err != nil {
		return err
	}
	require(c, row.Rev.Seq(), exists)
	var rev lifev1fold.OrderRev
	switch c.Verb {
	case judge.Get:
		c.Saw, _ = parseStamp(row.Value.GetStamp())
	case judge.Put:
		rev, err = orders.Put(ctx, value)
	case judge.Create:
		rev, err = orders.Create(ctx, value)
	case judge.Update:
		rev, err = orders.Update(ctx, value, row.Rev)
	case judge.Delete:
		rev, err = orders.DeleteRev(ctx, key, fold.At(row.Rev))
	case judge.Mutate, judge.Decline:
		rev, err = orders.Mutate(ctx, key, func(old *lifev1.Order, _ bool) (*lifev1.Order, error) {
			c.Saw, _ = parseStamp(old.GetStamp())
			if c.Verb == judge.Decline {
				return nil, errDeclined
			}
			old.Stamp = mutatedStamp(c)
			return old, nil
		})
	case judge.Batch:
		b := n.NewBatch()
		orders.PutIn(b, &lifev1.Order{Term: "beside", Id: key.ID, Stamp: c.ID})
		orders.UpdateIn(b, value, row.Rev)
		err = b.Commit(ctx)
		c.Rev = b.Revision().Seq()
		return err
	}
	c.Rev = rev.Seq()
	return err
}

func (t *tables) entries(messages []message) (entries []judge.Entry, _ error) {
	for _, m := range messages {
		e := t.entryOf(m)
		isFence := e.Key == "_fold.fence.0" // the first message of a fence record
		if !isRow(e.Key) && !isFence {
			continue
		}
		var value struct{ Stamp, Token string }
		if err := json.Unmarshal(m.Data, &value); err != nil && !e.Deleted {
			return nil, fmt.Errorf("revision %d of key %s: %w", m.Seq, e.Key, err)
		}
		e.ID, e.Saw = parseStamp(value.Stamp)
		if isFence {
			e = judge.Entry{Rev: m.Seq, ID: value.Token, Fence: true}
		}
		if !isFence || e.ID != "" { // start has installed the empty token
			entries = append(entries, e)
		}
	}
	return entries, nil
}

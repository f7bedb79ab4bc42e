package partitions

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/partitions/judge"
	contestedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/contested/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/contested/v1/contestedv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

const (
	// uniquesWindow is the shortest duplicate window that gives a write the full 4 s to arrive. An epoch lasts 20 s.
	uniquesWindow = 32 * time.Second

	// The clients contend for the rows of two tenants, and for the values of two unique indexes.
	rowsPerTenant, valuesPerIndex = 3, 4
	scopedTenant, otherTenant     = "scoped", "other"
	aliasPrefix, tokenPrefix      = "alias", "token"

	// One put in putsPerBurst is made burstSize times at once.
	putsPerBurst, burstSize = 8, 4

	// The clients before these have the whole table.
	scopedClient, nodelessClient = size + 1, size + 2
)

// uniques is the workload Uniques.
type uniques struct {
	bucketLoad
	clients []contender
}

// contender is a client of Uniques.
type contender struct {
	writer   contestedv1fold.ServiceWriter
	newBatch func() *fold.Batch
	// inTransaction is DB.Transact.
	inTransaction func(context.Context, func(context.Context, *fold.Batch) error) error
	// copy is where it reads rows. A client without the whole table reads those of another node.
	copy contestedv1fold.ServiceTable
}

func (u *uniques) pace() pace {
	return pace{clients: nodelessClient + 1, every: 160 * time.Millisecond, inFlight: 8, verbs: []judge.Verb{
		judge.Put, judge.Put, judge.Put, judge.Put, judge.Create, judge.Update, judge.Update, judge.Delete,
		judge.Mutate, judge.Mutate, judge.Batch, judge.Apply,
	}}
}

func (u *uniques) start(ctx context.Context, w *world) error {
	if err := u.create(ctx, w.admins[0], uniquesWindow); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	options := map[int][]fold.Option{
		// Only a node that has joined answers the clients without the whole table. While it is cut off, they list.
		0:            {fold.Join(u.clientName(0), nil)},
		scopedClient: {fold.Scope(contestedv1fold.ServiceByTenant(scopedTenant).String())},
	}
	for i := range nodelessClient {
		db, err := openNode(ctx, w, &u.bucketLoad, contestedv1fold.Uniques, options[i]...)
		if err != nil {
			return err
		}
		services := db.Tables.Service
		client := contender{services.ServiceWriter, db.NewBatch, db.Transact, services.ServiceTable}
		u.clients = append(u.clients, client)
	}
	if err := u.startNodeless(ctx, w); err != nil {
		return err
	}
	for _, i := range []int{scopedClient, nodelessClient} {
		u.clients[i].copy = u.clients[i%size].copy
	}
	return nil
}

func (u *uniques) startNodeless(ctx context.Context, w *world) error {
	nc, err := u.connect(ctx, w)
	if err != nil {
		return err
	}
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	b, err := natskv.Open(ctx, js, u.bucket, natskv.BucketConfig{Replicas: size})
	if err != nil {
		return fmt.Errorf("open the bucket for %s: %w", u.clientName(nodelessClient), err)
	}
	newBatch := func() *fold.Batch { return runtime.NewBatch(b) }
	transact := func(ctx context.Context, f func(context.Context, *fold.Batch) error) error {
		return runtime.Transact(ctx, b, f)
	}
	writer := contestedv1fold.NewServiceWriter(b, runtime.WithLogicalBucket(string(Uniques)))
	u.clients = append(u.clients, contender{writer: writer, newBatch: newBatch, inTransaction: transact})
	return nil
}

// call makes some puts several times at once. Those that keep a value then miss their row's revision again and again,
// and reserve the value for the row instead.
func (u *uniques) call(ctx context.Context, client int, verb judge.Verb, r *rand.Rand) *judge.Call {
	seed := r.Uint64()
	once := func() *judge.Call {
		same := rand.New(rand.NewPCG(seed, 0))
		c := u.begin(u.clientName(client), verb, same)
		u.finish(c, u.clients[client].perform(ctx, c, same))
		return c
	}
	var others sync.WaitGroup
	defer others.Wait()
	if verb == judge.Put && r.IntN(putsPerBurst) == 0 {
		for range burstSize - 1 {
			others.Go(func() { once() })
		}
	}
	return once()
}

// perform makes a call on a random row, and on a second one if the verb writes two.
func (n contender) perform(ctx context.Context, c *judge.Call, r *rand.Rand) error {
	if c.Verb == judge.Transact {
		return n.transact(ctx, c, r, r.Perm(2 * rowsPerTenant)[:2+r.IntN(2)], r.IntN(3))
	}
	order := r.Perm(2 * rowsPerTenant)
	key, otherKey := serviceKey(order[0]), serviceKey(order[1])
	c.Key, c.Wants = key.String(), map[string][]string{}
	row, exists, err := n.copy.GetRow(ctx, key)
	if err != nil {
		return err
	}
	require(c, row.Rev.Seq(), exists)
	// next returns a row with the values that the call wants instead of old's.
	next := func(old *contestedv1.Service) *contestedv1.Service { return want(c, key, nextValues(r, valuesOf(old))) }

	var rev contestedv1fold.ServiceRev
	switch c.Verb {
	case judge.Put:
		rev, err = n.writer.Put(ctx, next(row.Value))
	case judge.Create:
		rev, err = n.writer.Create(ctx, next(nil))
	case judge.Update:
		rev, err = n.writer.Update(ctx, next(row.Value), row.Rev)
	case judge.Delete:
		rev, err = n.writer.DeleteRev(ctx, key, fold.At(row.Rev))
	case judge.Mutate:
		rev, err = n.writer.Mutate(ctx, key, func(old *contestedv1.Service, _ bool) (*contestedv1.Service, error) {
			c.Saw, _ = parseStamp(old.GetStamp())
			changed := next(old)
			changed.Stamp = mutatedStamp(c)
			return changed, nil
		})
	case judge.Batch, judge.Apply:
		return n.handOver(ctx, c, r, key, row, otherKey)
	}
	c.Rev = rev.Seq()
	return err
}

// handOver gives a row the values of another one. That gets the row's values in return, or none, or random ones.
func (n contender) handOver(
	ctx context.Context, c *judge.Call, r *rand.Rand,
	key contestedv1fold.ServiceKey, row contestedv1fold.ServiceRow, from contestedv1fold.ServiceKey,
) error {
	old, _, err := n.copy.Get(ctx, from)
	if err != nil {
		return err
	}
	swapped := valuesOf(row.Value)
	taker, giver := want(c, key, valuesOf(old)), want(c, from, oneOf(r, swapped, swapped, nil, nextValues(r, nil)))

	if c.Verb == judge.Batch {
		b := n.newBatch()
		n.writer.PutIn(b, giver)
		n.writer.UpdateIn(b, taker, row.Rev)
		err = b.Commit(ctx)
		c.Rev = b.Revision().Seq()
		return err
	}
	plan, err := n.writer.Plan(ctx, []*contestedv1.Service{giver, taker})
	if err != nil {
		return err
	}
	rev, err := plan.Apply(ctx)
	c.Rev = rev.Seq()
	return err
}

func serviceKey(i int) contestedv1fold.ServiceKey {
	return contestedv1fold.ServiceKey{Tenant: []string{scopedTenant, otherTenant}[i%2], ID: uint32(1 + i/2)}
}

// nextValues keeps a row's values, gives them up, or draws new ones. At most one of them is a token.
func nextValues(r *rand.Rand, old []string) []string {
	draw := func(prefix string) string { return fmt.Sprint(prefix, r.IntN(valuesPerIndex)) }
	alias, token := draw(aliasPrefix), draw(tokenPrefix)
	oneKept := append(slices.Clone(old[:min(1, len(old))]), alias)
	return slices.Compact(oneOf(r, old, old, nil, []string{alias}, []string{token}, []string{alias, token}, oneKept))
}

// want records that a call gives a row some values, and returns that row.
func want(c *judge.Call, key contestedv1fold.ServiceKey, values []string) *contestedv1.Service {
	c.Wants[key.String()] = values
	s := &contestedv1.Service{Tenant: key.Tenant, Id: key.ID, Stamp: c.ID}
	for _, v := range values {
		if strings.HasPrefix(v, tokenPrefix) {
			s.Token = v
		} else {
			s.Aliases = append(s.Aliases, v)
		}
	}
	return s
}

// valuesOf returns the unique values of a row, which may be nil.
func valuesOf(s *contestedv1.Service) []string {
	return slices.Concat(strings.Fields(s.GetToken()), s.GetAliases())
}

func (u *uniques) entries(messages []message) (entries []judge.Entry, _ error) {
	for _, m := range messages {
		e := u.entryOf(m)
		if !isRow(e.Key) {
			continue
		}
		var s struct {
			Stamp, Token string
			Aliases      []string
		}
		if err := json.Unmarshal(m.Data, &s); err != nil && !e.Deleted {
			return nil, fmt.Errorf("revision %d of key %s: %w", m.Seq, e.Key, err)
		}
		e.ID, e.Saw = parseStamp(s.Stamp)
		e.Values = strings.TrimSpace(s.Token + " " + strings.Join(s.Aliases, " "))
		entries = append(entries, e)
	}
	return entries, nil
}

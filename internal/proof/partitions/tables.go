package partitions

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/partitions/judge"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/runtime/natskv"
)

// keys is the number of rows for which the clients contend.
const keys = 12

// tables is the workloads Registers and Fenced. A row's stamp has the ID of its call. After Mutate it goes on with a
// slash, and the ID in the row that the function saw.
type tables struct {
	recorder
	bucket  string
	fenced  bool
	batches bool // the server has them
	conns   []*nats.Conn
	nodes   []*node
}

type node struct {
	*fold.DB[lifev1fold.ControlTables]
	name    string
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

func (t *tables) stream() string  { return "KV_" + t.bucket }
func (t *tables) subject() string { return "$KV." + t.bucket + ".probe" }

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
	if err := retry(ctx, func(ctx context.Context) error { return t.create(ctx, w.admins[0]) }); err != nil {
		return fmt.Errorf("create the bucket: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for i := range t.pace().clients {
		name := fmt.Sprint(t.bucket, "-", i)
		nc, err := fold.Connect(ctx, w.urls(i), nats.DontRandomize())
		if err != nil {
			return fmt.Errorf("connect %s: %w", name, err)
		}
		t.conns = append(t.conns, nc)
		db, err := fold.Open(ctx, nc, filepath.Join(w.dir, stores, name), lifev1fold.Control,
			fold.Logger(w.log.With("node", name)), func(c *fold.Config) { c.BucketName = t.bucket })
		if err != nil {
			return fmt.Errorf("open %s: %w", name, err)
		}
		t.nodes = append(t.nodes, &node{DB: db, name: name})
		if t.fenced && i == 0 { // the empty token avoids the exception for a bucket's first fence
			install := func(ctx context.Context) error { _, err := db.Fence(ctx, ""); return err }
			if err := retry(ctx, install); err != nil {
				return fmt.Errorf("install the empty token: %w", err)
			}
		}
	}
	return nil
}

// create makes a bucket that keeps every message, so that the judge sees each write that was ever stored.
func (t *tables) create(ctx context.Context, js jetstream.JetStream) error {
	if _, err := natskv.Open(ctx, js, t.bucket, natskv.BucketConfig{Replicas: size}); err != nil {
		return err
	}
	s, err := js.Stream(ctx, t.stream())
	if err != nil {
		return err
	}
	config := s.CachedInfo().Config
	config.MaxMsgsPerSubject = 1 << 30
	_, err = js.UpdateStream(ctx, config)
	return err
}

func (t *tables) close() {
	for _, n := range t.nodes {
		_ = n.Close() // the judge does not read its store
	}
	for _, nc := range t.conns {
		nc.Close()
	}
	t.nodes, t.conns = nil, nil
}

func (t *tables) reconnect() {
	for _, nc := range t.conns[size:] {
		_ = nc.ForceReconnect() // fails only if it is closed, and then so do its calls
	}
}

var errDeclined = errors.New("nothing to do")

func (t *tables) call(ctx context.Context, client int, verb judge.Verb, r *rand.Rand) *judge.Call {
	n := t.nodes[client]
	c := t.begin(n.name, verb, r)
	var err error
	if verb == judge.Fence {
		var rev fold.Seq
		rev, err = n.Fence(ctx, c.ID)
		c.Rev = rev.Seq()
	} else {
		err = n.perform(ctx, c, lifev1fold.OrderKey{Term: "row", ID: fmt.Sprint(r.IntN(keys))})
	}
	outcome := judge.Failed
	switch written, isWritten := errors.AsType[*fold.WrittenError](err); {
	case isWritten:
		outcome, c.Rev = judge.OK, written.Revision.Seq()
	case errors.Is(err, fold.ErrOutcomeUnknown):
		outcome = judge.Unknown
	case errors.Is(err, fold.ErrNotWritten):
		outcome = judge.NotWritten
	case errors.Is(err, fold.ErrConflict):
		outcome = judge.Conflict
	case errors.Is(err, fold.ErrFencedOut):
		outcome = judge.FencedOut
	case err == nil, errors.Is(err, errDeclined):
		outcome = judge.OK
	}
	t.end(c, outcome, err)
	return c
}

// perform makes a call on a row. A condition comes from the node's own copy, which may be stale.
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
	if c.Verb == judge.Update || c.Verb == judge.Delete || c.Verb == judge.Batch {
		if c.At = row.Rev.Seq(); c.At == 0 || !exists {
			c.Verb, c.At = judge.Create, 0
		}
	}
	var rev lifev1fold.OrderRev
	switch c.Verb {
	case judge.Get:
		c.Saw, _, _ = strings.Cut(row.Value.GetStamp(), "/")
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
			c.Saw, _, _ = strings.Cut(old.GetStamp(), "/")
			if c.Verb == judge.Decline {
				return nil, errDeclined
			}
			old.Stamp = c.ID + "/" + c.Saw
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
		key := strings.TrimPrefix(m.Subject, "$KV."+t.bucket+".")
		isFence := key == "_fold.fence.0" // the first message of a fence record
		if strings.HasPrefix(key, "_fold.") && !isFence {
			continue
		}
		var value struct{ Stamp, Token string }
		e := judge.Entry{Rev: m.Seq, Key: key, Deleted: bytes.Contains(m.Header, []byte("KV-Operation:"))}
		if err := json.Unmarshal(m.Data, &value); err != nil && !e.Deleted {
			return nil, fmt.Errorf("revision %d of key %s: %w", m.Seq, key, err)
		}
		e.ID, e.Saw, _ = strings.Cut(value.Stamp, "/")
		if isFence {
			e = judge.Entry{Rev: m.Seq, ID: value.Token, Fence: true}
		}
		if !isFence || e.ID != "" { // start has installed the empty token
			entries = append(entries, e)
		}
	}
	return entries, nil
}

package eviction

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

const (
	maxAge   = 8 * time.Second
	maxBytes = 64 << 10
	token    = "the-writer"
)

type key interface {
	runtime.Key
	fmt.Stringer
}

// table reads and writes through one node.
type table[K key, V proto.Message] struct {
	*runtime.Table[K, V]
	*runtime.Writer[K, V]
}

// node has a nil db while it is stopped.
type node[K key, V proto.Message] struct {
	table[K, V]
	db  *fold.DB[table[K, V]]
	nc  *nats.Conn
	dir string
}

// world is one bucket with two nodes, and what they have answered so far.
type world[K key, V proto.Message] struct {
	subject[K, V]
	setting
	t       *testing.T
	ctx     context.Context
	rand    *rand.Rand
	log     fold.Option
	bucket  *natskv.Bucket
	nodes   [2]*node[K, V]
	results []string
	// revisions has each revision that a row has had. Results name one by its index, since the buckets' numbers differ.
	revisions map[string][]uint64
	// met counts the operations on rows that only the nodes had.
	met map[string]int
}

func newWorld[K key, V proto.Message](t *testing.T, s subject[K, V], set setting, seed uint64) *world[K, V] {
	w := &world[K, V]{
		subject: s, setting: set, t: t, ctx: testkit.Within(t, 24*time.Hour), rand: testkit.Rand(t, seed, set.stream),
		log: nodetest.Log(t), revisions: map[string][]uint64{}, met: map[string]int{},
	}
	server := natstest.New(t)
	connect := func() *nats.Conn {
		nc := testkit.Value(server.Connect())
		t.Cleanup(nc.Close)
		return nc
	}
	js := testkit.Value(jetstream.New(connect()))
	w.bucket = testkit.Value(natskv.Open(w.ctx, js, s.bucketName, set.config))

	for i := range w.nodes {
		w.nodes[i] = &node[K, V]{nc: connect(), dir: t.TempDir()}
		t.Cleanup(func() { w.stop(w.nodes[i]) })
		w.start(w.nodes[i])
	}
	if set.fenced {
		testkit.Value(w.nodes[0].db.Fence(w.ctx, token))
	}
	return w
}

func (w *world[K, V]) start(n *node[K, V]) {
	schema := runtime.NewSchema(w.bucketName, func(b *runtime.Binder) table[K, V] {
		return table[K, V]{runtime.BindTable(b, w.desc), runtime.BindWriter(b, w.desc)}
	})
	virtual := func(c *fold.Config) {
		c.HTTP.NoSocket = true
		c.Store.Memory = &pebblestore.Memory{Bytes: 4 << 20}
	}
	db, err := fold.Open(w.ctx, n.nc, n.dir, schema,
		fold.Artifacts(), w.log, nodetest.NoBallast, virtual)
	testkit.Must(w.t, err)

	n.db = db
	n.table = db.Tables
	if w.fenced {
		n.table = db.With(fold.WithFencingToken(token))
	}
	awaitComplete(w.ctx, w.t, db.Node)
}

func (w *world[K, V]) stop(n *node[K, V]) {
	if n.db != nil {
		testkit.Must(w.t, n.db.Close())
		n.db = nil
	}
}

func (w *world[K, V]) running() []*node[K, V] {
	return slices.DeleteFunc(slices.Clone(w.nodes[:]), func(n *node[K, V]) bool { return n.db == nil })
}

// evict makes the bucket evict some quarters of what it can hold, if it has a limit.
func (w *world[K, V]) evict(quarters int) {
	time.Sleep(time.Duration(quarters) * w.config.MaxAge / 4) // Real time: none passes, since the world is virtual.
	if !w.config.DiscardOld {
		return
	}

	var nodes []*fold.Node
	for _, n := range w.running() {
		nodes = append(nodes, n.db.Node)
	}
	fill(w.ctx, w.t, w.bucket, quarters, nodes...)
}

// meet counts an operation if the node has the row, and the bucket does not.
func (w *world[K, V]) meet(operation string, n *node[K, V], k K) {
	if testkit.Value(n.Has(w.ctx, k)) && lacks(w.ctx, w.t, w.bucket, k.String()) {
		w.met[operation]++
	}
}

func (w *world[K, V]) record(format string, args ...any) {
	w.results = append(w.results, fmt.Sprintf(format, args...))
}

// recordRows records all that the running nodes serve, once they have caught up.
func (w *world[K, V]) recordRows() {
	for _, n := range w.running() {
		testkit.Must(w.t, n.db.Sync(w.ctx))

		var rows []string
		for row, err := range n.List(w.ctx, w.all) {
			testkit.Must(w.t, err)
			rows = append(rows, fmt.Sprintf("#%d {%v}", w.index(row.Key.String(), row.Rev.Seq()), row.Value))
		}
		w.record("%s%d: %s", rowsLabel, testkit.Value(n.Count(w.ctx, w.all)), strings.Join(rows, ", "))
	}
}

// index returns how many revisions of the row were seen before this one.
func (w *world[K, V]) index(key string, revision uint64) int {
	if !slices.Contains(w.revisions[key], revision) {
		w.revisions[key] = append(w.revisions[key], revision)
	}
	return slices.Index(w.revisions[key], revision)
}

// outcome returns all that a program can learn from an error, without the numbers of revisions.
func (w *world[K, V]) outcome(err error) string {
	if e, ok := errors.AsType[*kv.BatchError](err); ok {
		return fmt.Sprintf("operation %d: %s", e.Index, w.outcome(e.Err))
	}
	if e, ok := errors.AsType[*kv.ExistsError](err); ok {
		return fmt.Sprintf("%s exists at #%d", e.Key, w.index(e.Key, e.Current.Seq()))
	}

	e, ok := errors.AsType[*kv.ConflictError](err)
	switch {
	case !ok: // a plan joins its errors in the order in which it has read the rows
		text := strings.TrimPrefix(fmt.Sprint(err), "plan Route: ")
		return strings.Join(slices.Sorted(strings.SplitSeq(text, "\n")), "\n")
	case e.Gone:
		return fmt.Sprintf("conflict: %s is gone", e.Key)
	}
	return fmt.Sprintf("conflict: %s is at #%d", e.Key, w.index(e.Key, e.Current.Seq()))
}

// awaitComplete waits until a node has caught up, and knows that it has missed no row.
func awaitComplete(ctx context.Context, t *testing.T, n *fold.Node) {
	t.Helper()
	testkit.Retry(t, func() error { return n.Sync(ctx) })
	testkit.Retry(t, func() error {
		if s := n.Status(); s.Unconfirmed > 0 || strings.Contains(s.Owed, "listing") {
			return fmt.Errorf("%d rows are unconfirmed and the pending audit is %q, want none", s.Unconfirmed, s.Owed)
		}
		return nil
	})
}

// fill writes some quarters of maxBytes, to keys of no table. It lets none of the nodes fall behind.
func fill(ctx context.Context, t *testing.T, bucket *natskv.Bucket, quarters int, nodes ...*fold.Node) {
	t.Helper()
	for range quarters {
		var written kv.Version
		testkit.Retry(t, func() error {
			info, err := bucket.Info(ctx)
			if err != nil {
				return err
			}
			written, err = bucket.Put(ctx, fmt.Sprint("filler.", info.Last), make([]byte, maxBytes/4), kv.PutOptions{})
			return err
		})

		for _, n := range nodes {
			testkit.Must(t, n.WaitApplied(ctx, fold.Seq(written.Seq())))
		}
	}
}

// lacks reports whether the bucket has no value for a key.
func lacks(ctx context.Context, t *testing.T, bucket *natskv.Bucket, key string) bool {
	t.Helper()
	_, err := bucket.Get(ctx, key)
	if errors.Is(err, kv.ErrKeyNotFound) {
		return true
	}
	testkit.Must(t, err)
	return false
}

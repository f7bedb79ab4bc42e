package trial

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/life/record"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

type edge = fold.DB[lifev1fold.EdgeTables]

func key(id string) lifev1fold.ItemKey { return lifev1fold.ItemKey{Group: "trial", ID: id} }

func item(id, stamp string) *lifev1.Item { return &lifev1.Item{Group: "trial", Id: id, Stamp: stamp} }

func (t *trial) connect(options ...nats.Option) *nats.Conn {
	nc, err := nats.Connect(t.Server, append(options, nats.Timeout(patience), nats.MaxReconnects(-1))...)
	t.must(err)
	return nc
}

func (t *trial) createBucket() {
	bucket, err := t.js.CreateKeyValue(t.ctx, jetstream.KeyValueConfig{Bucket: record.Edge})
	t.must(err)
	t.bucket = bucket
}

func (t *trial) allowBatches() {
	t.changeBucket(func(c *jetstream.StreamConfig) { c.AllowAtomicPublish = true })
}

func (t *trial) changeBucket(change func(*jetstream.StreamConfig)) {
	config := t.stream().CachedInfo().Config
	change(&config)
	_, err := t.js.UpdateStream(t.ctx, config)
	t.must(err)
}

func (t *trial) stream() jetstream.Stream {
	stream, err := t.js.Stream(t.ctx, "KV_"+record.Edge)
	t.must(err)
	return stream
}

// put writes an item with the plain client, and returns its revision.
func (t *trial) put(id, stamp string) uint64 {
	rev, err := t.bucket.Put(t.ctx, key(id).String(), fmt.Appendf(nil, `{"stamp":%q}`, stamp))
	t.must(err)
	return rev
}

// open opens the bucket edge with the named store, on a new connection.
func (t *trial) open(store string, options ...fold.Option) *edge {
	return open(t, t.connect(), store, lifev1fold.Edge, options...)
}

func open[T any](t *trial, nc *nats.Conn, store string, schema fold.Schema[T], options ...fold.Option) *fold.DB[T] {
	options = append(options, func(c *fold.Config) { c.ShutdownTimeout, c.Store.BallastBytes = patience, -1 })
	options = append(options, fold.KeepEvictedRows())
	db, err := fold.Open(t.ctx, nc, filepath.Join(t.Stores, store), schema, options...)
	t.must(err)
	return db
}

// read returns the stamp of an item, or "absent".
func (t *trial) read(db *edge, id string) string {
	row, _, err := db.Tables.Item.Get(t.ctx, key(id))
	t.must(err)
	return cmp.Or(row.GetStamp(), "absent")
}

func onApply(apply func([]lifev1fold.ItemEvent)) fold.Option {
	return fold.Hooks(lifev1fold.ItemDesc, nil, func(_ context.Context, events []lifev1fold.ItemEvent) error {
		apply(events)
		return nil
	})
}

func smallCommits(c *fold.Config) { c.Batch.Max = 1 }

// gate keeps a fold from committing the value with a stamp, until open is closed.
type gate struct {
	stamp         string
	reached, open chan struct{}
}

func newGate(stamp string) gate {
	return gate{stamp: stamp, reached: make(chan struct{}, 1), open: make(chan struct{})}
}

func stopAt(gates ...gate) fold.Option {
	return onApply(func(events []lifev1fold.ItemEvent) {
		for _, e := range events {
			for _, g := range gates {
				if e.New.GetStamp() == g.stamp {
					offer(g.reached, struct{}{})
					<-g.open
				}
			}
		}
	})
}

// openLate opens a gate once the fold has stood there for a while.
func (t *trial) openLate(g gate) {
	receive(t, "the hook to get "+g.stamp, g.reached)
	time.Sleep(chance)
	close(g.open)
}

// silenceable returns an option for a connection that loses all that it sends, once silence was called.
func silenceable() (_ nats.Option, silence func()) {
	var silent atomic.Bool
	dialer := &natstest.Dialer{Write: func(c net.Conn, p []byte) (int, error) {
		if silent.Load() {
			return len(p), nil
		}
		return c.Write(p)
	}}
	return nats.SetCustomDialer(dialer), func() { silent.Store(true) }
}

package eviction

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/natskv"
)

type edgeDB = fold.DB[routesv1fold.EdgeTables]

// counter is a route whose weight counts the increments, and whose origin lists their IDs.
type counter struct {
	t       *testing.T
	ctx     context.Context
	key     routesv1fold.RouteKey
	bucket  *natskv.Bucket
	ids     []string
	writers sync.WaitGroup
}

// start starts four concurrent increments on each of the nodes.
func (c *counter) start(nodes ...*edgeDB) {
	for i := range 4 * len(nodes) {
		id := fmt.Sprintf("%03d", len(c.ids))
		c.ids = append(c.ids, id)
		c.writers.Go(func() {
			if err := c.increment(nodes[i%len(nodes)], id); err != nil {
				c.t.Errorf("increment %s: %v", id, err)
			}
		})
	}
}

// increment repeats Mutate until it is stored. It looks for its ID only after an unknown outcome, so a write that is
// stored in spite of any other error counts twice.
func (c *counter) increment(db *edgeDB, id string) (err error) {
	perhapsStored := false
	add := func(route *routesv1.Route, _ bool) (*routesv1.Route, error) {
		if perhapsStored && slices.Contains(strings.Fields(route.GetOrigin()), id) {
			return nil, errSkip
		}
		route.Weight++
		route.Origin += " " + id
		return route, nil
	}

	timeout := testkit.Poll(c.ctx, func() bool {
		_, err = db.Tables.Route.Mutate(c.ctx, c.key, add)
		if errors.Is(err, fold.ErrOutcomeUnknown) {
			perhapsStored = true
			return false
		}
		return !errors.Is(err, fold.ErrNotWritten) && !errors.Is(err, fold.ErrConflict)
	})
	if _, stored := errors.AsType[*fold.WrittenError](err); stored || errors.Is(err, errSkip) {
		return nil
	}
	return errors.Join(err, timeout)
}

// checkAndEvict waits for the increments, checks that the nodes have each once, and has the bucket evict the row.
func (c *counter) checkAndEvict(after string, dbs ...*edgeDB) {
	c.t.Helper()
	c.t.Logf("%s: %s", time.Now().Format(time.TimeOnly), after)
	c.writers.Wait()

	var nodes []*fold.Node
	for i, db := range dbs {
		awaitComplete(c.ctx, c.t, db.Node)
		route, _, err := db.Tables.Route.Get(c.ctx, c.key)
		testkit.Must(c.t, err)

		ids := slices.Sorted(strings.FieldsSeq(route.GetOrigin()))
		if int(route.GetWeight()) != len(c.ids) || !slices.Equal(ids, c.ids) {
			c.t.Fatalf("after %s, node %d counts %d: %v; want %d: %v",
				after, i, route.GetWeight(), ids, len(c.ids), c.ids)
		}
		nodes = append(nodes, db.Node)
	}

	fill(c.ctx, c.t, c.bucket, 5, nodes...)
	testkit.Eventually(c.t, "the bucket has evicted the row", c.evicted)
}

func (c *counter) evicted() bool { return lacks(c.ctx, c.t, c.bucket, c.key.String()) }

func TestNoIncrementIsLostOrDoubled(t *testing.T) {
	testkit.Long(t)
	cluster := natstest.NewCluster(t, 3)
	link := natstest.NewRelay(t, cluster.Servers[1].Addr())
	ctx, cancel := context.WithTimeout(t.Context(), 3*testkit.Patience)
	c := &counter{t: t, ctx: ctx, key: routesv1fold.RouteKey{Tenant: "acme", Domain: "counter"}}
	defer c.writers.Wait()
	defer cancel()

	js := testkit.Value(jetstream.New(nodetest.Connect(t, cluster.Servers[2])))
	config := fold.BucketConfig{Replicas: 3, MaxBytes: maxBytes, DiscardOld: true}
	c.bucket = testkit.Value(natskv.Open(ctx, js, "edge", config))
	near := openEdge(ctx, t, cluster.Servers[0].URL())
	far := openEdge(ctx, t, link.URL())

	// Nodes can't tell an overwrite of the oldest message from an eviction, so the counter must never be that message.
	fill(ctx, t, c.bucket, 1, near.Node, far.Node)
	for range 4 {
		c.start(near, far)
		c.checkAndEvict("a race", near, far)
	}

	// atWrite starts increments on the far node, and calls f while the first of them is on its way to the server.
	atWrite := func(f func()) {
		held := make(chan struct{})
		release := make(chan struct{})
		defer close(release)
		link.At("PUB $KV.edge."+c.key.String(), func() {
			close(held)
			<-release
		})

		c.start(far)
		testkit.Receive(t, "the far node writes", held)
		f()
	}

	var release func()
	atWrite(func() { release = link.HoldDownloads() })
	testkit.Eventually(t, "the write is stored", func() bool { return !c.evicted() })
	c.start(near)
	link.Set(natstest.Carrying) // breaks the connection
	release()
	c.checkAndEvict("a lost acknowledgement", near, far)

	atWrite(func() {
		testkit.Retry(t, func() error { return cluster.StepDown("KV_edge") })
		c.start(near)
	})
	c.checkAndEvict("a change of leader", near, far)

	// The far node's row becomes stale, and the bucket keeps no trace of that. The node refuses its increments
	// until it has the other's rows.
	link.Set(natstest.Refusing)
	c.start(near)
	c.checkAndEvict("a cut link", near)
	c.start(far)
	link.Set(natstest.Carrying)
	c.checkAndEvict("the return of a node that has missed increments", near, far)

	c.start(near, far)
	c.checkAndEvict("the last race", near, far)
}

func openEdge(ctx context.Context, t *testing.T, url string) *edgeDB {
	nc, err := fold.Connect(ctx, url, nats.IgnoreDiscoveredServers(), nodetest.LogErrors(t))
	testkit.Must(t, err)
	t.Cleanup(nc.Close)

	db, err := fold.Open(ctx, nc, t.TempDir(), routesv1fold.Edge, fold.Artifacts(), nodetest.NoBallast, nodetest.Log(t))
	testkit.Must(t, err)
	t.Cleanup(func() { testkit.Must(t, db.Close()) })
	return db
}

package nodes

import (
	"bytes"
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/fleet"
)

// The tests in this file run on virtual time, in which only a link takes any. So the clock counts round trips.

const roundTrip = 40 * time.Millisecond

// slowLink returns a connection on which each request takes roundTrip, however many are under way.
func slowLink(t *testing.T, s *natstest.Server) *nats.Conn {
	type packet struct {
		to   net.Conn
		due  time.Time
		data []byte
	}
	packets, closed := make(chan packet, 1000), make(chan struct{})
	go func() {
		for {
			select {
			case p := <-packets:
				time.Sleep(time.Until(p.due))
				_, _ = p.to.Write(p.data) // the test may have closed the connection
			case <-closed:
				return
			}
		}
	}()
	var slow atomic.Bool // not during the handshake, which holds a mutex
	nc := testkit.Value(natstest.Connect(s.URL(), s.Tap(func(c net.Conn, p []byte) (int, error) {
		if !slow.Load() {
			return c.Write(p)
		}
		packets <- packet{c, time.Now().Add(roundTrip), bytes.Clone(p)}
		return len(p), nil
	}, nil)))
	slow.Store(true)
	t.Cleanup(func() { nc.Close(); close(closed) })
	return nc
}

// starvedLink returns a connection whose watches receive nothing while starved is set.
func starvedLink(t *testing.T, s *natstest.Server, starved *atomic.Bool) *nats.Conn {
	nc := testkit.Value(natstest.Connect(s.URL(), s.Tap(func(c net.Conn, p []byte) (int, error) {
		if starved.Load() {
			p = bytes.ReplaceAll(p, []byte("CONSUMER.MSG.NEXT"), []byte("CONSUMER.MSG.NONE"))
		}
		return c.Write(p)
	}, nil)))
	t.Cleanup(nc.Close)
	return nc
}

func wantTrips(t *testing.T, what string, most int, f func()) {
	t.Helper()
	began := time.Now()
	f()
	if got := int(time.Since(began) / roundTrip); got > most {
		t.Errorf("%s takes %d round trips, want at most %d", what, got, most)
	}
}

func openOn(t *testing.T, nc *nats.Conn, dir string, opts ...fold.Option) *nodetest.DB {
	t.Helper()
	opts = append(opts, nodetest.NoBallast, nodetest.Log(t), func(c *fold.Config) { c.HTTP.NoSocket = true })
	db, err := fold.Open(t.Context(), nc, dir, naturalv1fold.Test, opts...)
	testkit.Must(t, err)
	return db
}

// joinedWriter returns a node that has created the bucket and the roster, and their fleet.
func joinedWriter(t *testing.T, s *natstest.Server) (*nodetest.DB, *fleet.Fleet) {
	nc := testkit.Value(s.Connect())
	t.Cleanup(nc.Close)
	db := openOn(t, nc, "memory", foldtest.Disk(), nodetest.Create, fold.Join("writer", nil))
	t.Cleanup(func() { testkit.Must(t, db.Close()) })
	return db, testkit.Value(fleet.Open(t.Context(), testkit.Value(jetstream.New(nc)), naturalv1fold.Test.Bucket()))
}

func TestRoundTripsOfOpenAndClose(t *testing.T) {
	for name, c := range map[string]struct {
		joins                 bool
		first, restart, close int
	}{
		// A first start reads the markers and asks for survivors, which together take one trip beside the load.
		"alone":  {first: 5, restart: 4, close: 1},
		"joined": {joins: true, first: 6, restart: 4, close: 4},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			natstest.Virtual(t, func(t *testing.T) {
				s := natstest.New(t)
				writer, nodes := joinedWriter(t, s)
				nc, rows := slowLink(t, s), 0
				write := func() {
					for range 40 { // one by one, so that a running node keeps several samples
						time.Sleep(time.Second)
						testkit.Value(writer.Tables.Site.Put(t.Context(), nodetest.Site(rows)))
						rows++
					}
				}
				run := func(what string, trips int) {
					write()
					var db *nodetest.DB
					var opts []fold.Option
					if c.joins {
						opts = append(opts, fold.Join("node", nil))
					}
					wantTrips(t, what, trips, func() { db = openOn(t, nc, dir, opts...) })
					if got := testkit.Value(nodetest.ScanSites(t, db)); got != rows {
						t.Errorf("%s returns with %d rows, want %d", what, got, rows)
					}
					if s := db.Status().Fleet; c.joins && (s.Heartbeat.IsZero() || s.Error != "") {
						t.Errorf("%s returns with %+v, want a node that has joined", what, s)
					}
					write()
					wantTrips(t, "Close after "+what, c.close, func() { testkit.Must(t, db.Close()) })
					if left := testkit.Value(nodes.Nodes(t.Context())); len(left) != 1 {
						t.Errorf("the fleet has %v after Close, want only the writer", left)
					}
					js := testkit.Value(jetstream.New(nc))
					stream := testkit.Value(js.Stream(t.Context(), "KV_"+naturalv1fold.Test.Bucket()))
					if got := stream.CachedInfo().State.Consumers; got != 1 {
						t.Errorf("the bucket has %d consumers after Close, want only the writer's", got)
					}
				}
				run("a first Open", c.first)
				run("a restart", c.restart)
			})
		})
	}
}

func TestAPlainWriteTakesOneRoundTrip(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		s := natstest.New(t)
		joinedWriter(t, s)
		db := openOn(t, slowLink(t, s), "", fold.InMemory())
		defer func() { testkit.Must(t, db.Close()) }()

		put := func(tables naturalv1fold.TestTables) func() {
			return func() { testkit.Value(tables.Site.Put(t.Context(), nodetest.Site(1))) }
		}
		put(db.Tables)() // the first write reads the fence
		wantTrips(t, "Put", 1, put(db.Tables))
		wantTrips(t, "Put through With", 1, put(db.With(fold.WithMutateAttempts(3))))
	})
}

func TestAWaitIncludesARestartedNodeThatIsCatchingUp(t *testing.T) {
	dir := t.TempDir()
	natstest.Virtual(t, func(t *testing.T) {
		s := natstest.New(t)
		writer, nodes := joinedWriter(t, s)
		var starved atomic.Bool
		nc := starvedLink(t, s, &starved)
		testkit.Value(writer.Tables.Site.Put(t.Context(), nodetest.Shop))
		testkit.Must(t, openOn(t, nc, dir, fold.Join("node", nil)).Close())
		time.Sleep(time.Minute) // the roster is no longer young
		testkit.Must(t, writer.Tables.Site.Delete(t.Context(), nodetest.ShopKey))

		starved.Store(true)
		opened := make(chan *nodetest.DB, 1)
		go func() {
			defer close(opened)
			opened <- openOn(t, nc, dir, fold.Join("node", nil))
		}()
		time.Sleep(100 * time.Millisecond)
		report, err := nodes.WaitAll(testkit.Within(t, 500*time.Millisecond))
		if !errors.Is(err, fleet.ErrNotServed) || len(opened) != 0 {
			t.Errorf("a wait during Open returns %v, %v; want ErrNotServed while Open waits", report, err)
		}
		db := <-opened
		defer func() { testkit.Must(t, db.Close()) }()
		nodetest.WantShop(t, db, true)

		starved.Store(false)
		testkit.Value(nodes.WaitAll(testkit.Within(t, time.Minute)))
		nodetest.WantShop(t, db, false)
	})
}

func TestAWaitDoesNotDependOnANodeInItsFirstLoad(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		s := natstest.New(t)
		writer, nodes := joinedWriter(t, s)
		time.Sleep(time.Minute) // the roster is no longer young
		testkit.Value(writer.Tables.Site.Put(t.Context(), nodetest.Shop))
		var starved atomic.Bool
		starved.Store(true)
		nc := starvedLink(t, s, &starved)
		failed := make(chan error, 1)
		go func() {
			_, err := fold.Open(testkit.Within(t, time.Minute), nc, "memory", naturalv1fold.Test,
				foldtest.Disk(), nodetest.Log(t), fold.Join("node", nil))
			failed <- err
		}()
		time.Sleep(time.Second)
		testkit.Value(nodes.WaitAll(testkit.Within(t, 10*time.Second)))
		if all := testkit.Value(nodes.Nodes(t.Context())); len(all) != 1 {
			t.Errorf("the fleet has %v during the load, want only the writer", all)
		}
		if err := <-failed; !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Open returns %v, want the end of its context", err)
		}
		if got := nc.NumSubscriptions(); got > 1 {
			t.Errorf("the failed Open has left %d subscriptions, want only that for replies", got)
		}
	})
}

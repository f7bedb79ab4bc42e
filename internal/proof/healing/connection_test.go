package healing

import (
	"errors"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
)

// The sleeps in this file are on virtual time.

// openOnALink returns two nodes that share a connection with the options, which fails while cut is true.
func (f *plainFleet) openOnALink(cut *atomic.Bool, options ...nats.Option) [2]*itemDB {
	return f.openOn(f.connectOnALink(cut, options...))
}

func (f *plainFleet) connectOnALink(cut *atomic.Bool, options ...nats.Option) *nats.Conn {
	link := f.server.Tap(func(c net.Conn, p []byte) (int, error) {
		if cut.Load() {
			return 0, errors.Join(net.ErrClosed, c.Close())
		}
		return c.Write(p)
	}, nil)
	nc := testkit.Value(nats.Connect(f.server.URL(), append(options, link)...))
	f.Cleanup(nc.Close)
	return nc
}

func (f *plainFleet) openOn(nc *nats.Conn) (nodes [2]*itemDB) {
	var opening sync.WaitGroup
	for i := range nodes {
		dir, log := f.TempDir(), nodetest.Log(f.T)
		opening.Go(func() {
			nodes[i] = testkit.Value(fold.Open(f.ctx, nc, dir, lifev1fold.Edge,
				log, fold.KeepEvictedRows(), nodetest.NoBallast, onVirtualTime))
		})
	}
	opening.Wait()
	for _, db := range nodes {
		f.Cleanup(func() { testkit.Must(f.T, db.Close()) })
	}
	return nodes
}

func (f *plainFleet) wantProbes(db *itemDB, want int) {
	f.Helper()
	for _, path := range []string{"/readyz", "/livez"} {
		if code, page := nodetest.Get(db.Node, path); code != want {
			f.Errorf("%s answers %d %s, want %d", path, code, page, want)
		}
	}
}

func TestAPlainConnectionOutlastsALongOutage(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		var cut atomic.Bool
		nodes := f.openOnALink(&cut)
		cut.Store(true)
		time.Sleep(10 * time.Minute)
		f.wantProbes(nodes[0], http.StatusOK)

		cut.Store(false)
		f.put(first, "later", 1, "")
		time.Sleep(time.Minute)
		for _, db := range nodes {
			f.wantServed(db, "later", true)
		}
	})
}

func TestAClosedConnectionFailsTheProbesOnceARestartWouldHelp(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, _ *itemDB) {
		var cut atomic.Bool
		db := f.openOnALink(&cut, nats.MaxReconnects(2))[0]
		cut.Store(true)
		time.Sleep(10 * time.Minute)
		f.wantProbes(db, http.StatusOK)

		cut.Store(false)
		time.Sleep(15 * time.Second)
		f.wantProbes(db, http.StatusServiceUnavailable)
		f.wantServed(db, "a", true)
	})
}

func TestAClosedHandlerThatIsSetAfterOpenRuns(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, _ *itemDB) {
		var cut, closed atomic.Bool
		var attempts atomic.Int32
		nc := f.connectOnALink(&cut, nats.ReconnectErrHandler(func(*nats.Conn, error) { attempts.Add(1) }))
		f.openOn(nc)
		nc.SetClosedHandler(func(*nats.Conn) { closed.Store(true) })

		cut.Store(true)
		time.Sleep(10 * time.Minute)
		if !closed.Load() || attempts.Load() != nats.DefaultMaxReconnect {
			f.Errorf("closed: %t after %d attempts, want true after nats.go's default", closed.Load(), attempts.Load())
		}
	})
}

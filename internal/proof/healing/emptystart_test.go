package healing

import (
	"bytes"
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
)

func (f *plainFleet) openEmptyWithin(limit time.Duration, nc *nats.Conn) (*itemDB, error) {
	db, err := fold.Open(testkit.Within(f.T, limit), nc, f.TempDir(), lifev1fold.Edge, fold.KeepEvictedRows(),
		fold.AllowEmptyStart(), fold.Join("new", nil), nodetest.Log(f.T), nodetest.NoBallast, onVirtualTime)
	if err == nil {
		f.Cleanup(func() { testkit.Must(f.T, db.Close()) })
	}
	return db, err
}

// connectHangingAt returns a connection whose server reads nothing from a request on, until isBack is true.
func (f *plainFleet) connectHangingAt(request string, isBack *atomic.Bool) *nats.Conn {
	var unread []byte // nats.go writes under its mutex
	link := f.server.Tap(func(c net.Conn, p []byte) (int, error) {
		unread = append(unread, p...)
		if bytes.Contains(unread, []byte(request)) && !isBack.Load() {
			return len(p), nil
		}
		_, err := c.Write(unread)
		unread = nil
		return len(p), err
	}, nil)
	nc := testkit.Value(nats.Connect(f.server.URL(), link))
	f.Cleanup(nc.Close)
	return nc
}

func TestANodeStartsEmptyAtItsDeadlineIfNATSHangs(t *testing.T) {
	for _, request := range []string{"STREAM.INFO", "CONSUMER.CREATE", "CONSUMER.MSG.NEXT"} {
		for _, limit := range []time.Duration{200 * time.Millisecond, 2 * time.Second, 10 * time.Second} {
			t.Run(request+"/"+limit.String(), func(t *testing.T) {
				withPlainFleet(t, "", func(f *plainFleet, _ *itemDB) {
					var isBack atomic.Bool
					db, err := f.openEmptyWithin(limit, f.connectHangingAt(request, &isBack))
					if err != nil || db.Status().EmptySince.IsZero() {
						f.Fatalf("Open returns %v, want an empty node", err)
					}
					isBack.Store(true)
					testkit.Must(f.T, db.WaitHydrated(testkit.Within(f.T, 5*time.Minute)))
					f.wantServed(db, "a", true)
				})
			})
		}
	}
}

func TestANodeDoesNotStartEmptyAtItsDeadlineWhileNATSAnswers(t *testing.T) {
	withMarkedRows(t, func(f *plainFleet, keeper *itemDB, _ string) {
		testkit.Must(f.T, keeper.Close()) // so that the first load waits for its rows
		if _, err := f.openEmptyWithin(10*time.Second, f.connect()); !errors.Is(err, context.DeadlineExceeded) {
			f.Errorf("Open returns %v, want that its deadline has passed", err)
		}
	})
}

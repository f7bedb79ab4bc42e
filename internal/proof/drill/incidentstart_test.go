//go:build unix

package drill

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// This file starts the nodes of an incident. While a running node holds the rows of a lost bucket, a new one waits
// inside fold.Open until the recovery has finished. So each node is opened in the background.

// openTime is how long a node may take to start once nothing holds it back.
const openTime = 3 * slack

// opening is a call of fold.Open.
type opening struct {
	cancel func()
	// isHeld is true once the node has logged that it waits because of a survivor.
	isHeld atomic.Bool
	// db and err are set before done is closed.
	done chan struct{}
	db   *fold.DB[routesv1fold.EdgeTables]
	err  error
}

// Write takes a line of the node's log.
func (o *opening) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("a running node holds the rows of the earlier one")) {
		o.isHeld.Store(true)
	}
	return len(line), nil
}

func (o *opening) isDone() bool {
	select {
	case <-o.done:
		return true
	default:
		return false
	}
}

// start opens those of the nodes that are down, all at once.
func (in *incident) start(members ...*member) {
	in.Helper()
	down := where(members, func(m *member) bool { return m.db == nil && m.opening == nil })
	for _, m := range down {
		in.beginOpening(m)
	}
	in.admit(down...)
}

// startOrWait opens a new node after a loss. It returns once the node runs, or says that it waits for the recovery.
func (in *incident) startOrWait(m *member) {
	in.Helper()
	in.beginOpening(m)
	o := m.opening
	testkit.EventuallyWithin(in, openTime, m.name+" starts or waits", func() bool {
		return o.isDone() || o.isHeld.Load()
	})
	if o.isDone() {
		in.admit(m)
	} else {
		in.Logf("%s waits for the recovery", m.name)
	}
}

func (in *incident) beginOpening(m *member) {
	ctx, cancel := context.WithCancel(in.Context())
	o := &opening{cancel: cancel, done: make(chan struct{})}
	log := slog.New(slog.NewTextHandler(io.MultiWriter(testkit.NewLog(in, m.name), o), nil))
	opts := []fold.Option{fold.Join(m.name, nil), fold.Logger(log), func(c *fold.Config) { c.Store.BallastBytes = -1 }}
	if m.scope != "" {
		opts = append(opts, fold.Scope(m.scope))
	}
	if in.evicts() && !in.isCommon {
		opts = append(opts, fold.Artifacts())
	}

	in.Logf("%s starts", m.name)
	m.dialer = new(natstest.Dialer)
	m.isCut = false
	nc := testkit.Value(fold.Connect(in.ctx(), m.region.srv.URL(),
		nats.ErrorHandler(ignoreError), nats.SetCustomDialer(m.dialer)))
	m.nc, m.opening = nc, o
	in.Cleanup(func() { in.stop(m) }) // before the node's log is printed

	go func() {
		defer close(o.done)
		o.db, o.err = fold.Open(ctx, nc, m.dir, routesv1fold.Edge, append(opts, fold.KeepEvictedRows())...)
	}()
}

// admit waits until nodes that are being opened have started. From then on they count as running.
func (in *incident) admit(members ...*member) {
	in.Helper()
	for _, m := range members {
		defer time.AfterFunc(openTime, m.opening.cancel).Stop() // the error of Open then says why it has waited
	}
	for _, m := range members {
		if err := in.endOpening(m); err != nil {
			in.Errorf("start %s: %v", m.name, err)
		} else if in.isCommon {
			m.stopProbe = in.probe(m, m.db)
		}
	}
	if len(members) > 0 && in.Failed() {
		in.FailNow()
	}
}

// endOpening takes the result of fold.Open.
func (in *incident) endOpening(m *member) (err error) {
	o := m.opening
	select {
	case <-o.done:
		m.db, err = o.db, o.err
	case <-time.After(openTime + slack):
		err = errors.New("fold.Open has not ended with its context")
	}

	m.opening = nil
	if err != nil {
		m.nc.Close()
	}
	return err
}

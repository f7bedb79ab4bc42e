package life

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/proof/life/record"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// The folders of a run.
const (
	dataDir    = "data"
	logsDir    = "logs"
	recordsDir = "records"
)

// world is the processes of one life, and the plain client.
type world struct {
	Options
	dir     string
	records *record.File
	// fail ends the life with an error.
	fail context.CancelCauseFunc

	// sites is nil in a world that has no cluster and no fleet.
	sites         []site
	idleConsumers int

	serverBinary       string
	password, accounts string
	servers            []*server
	nodes              []*node
	links              []*natstest.Relay

	// urls lead to the servers without delay.
	urls   string
	nc     *nats.Conn
	js     jetstream.JetStream
	serial atomic.Uint64
	// imported counts the rows of the imports.
	imported   atomic.Int64
	eventsOver atomic.Int64 // counts the events that have ended
	// old belongs to the lane that compacts.
	old oldMarkers

	edgeWatcher, registryWatcher watcher

	// cluster is held by an event that disturbs a server, and by one that needs all of them. Take it before a node.
	cluster sync.Mutex
	// registry is held by an event that replaces the bucket of the owned rows, and by one that it must not meet. Take it after
	// cluster, and before a node.
	registry sync.Mutex
	logging  sync.Mutex
}

// newWorld returns a world in a new temporary folder.
func newWorld(o Options, fail context.CancelCauseFunc) (*world, error) {
	o.Settle, o.Progress = cmp.Or(o.Settle, time.Minute), cmp.Or(o.Progress, io.Discard)
	dir, err := os.MkdirTemp("", "life")
	if err != nil {
		return nil, err
	}
	w := &world{Options: o, dir: dir, fail: fail, sites: sites, idleConsumers: idleConsumers}
	if o.Small {
		w.sites, w.idleConsumers = fewSites, 0
	}
	return w, nil
}

// start brings up the servers, the buckets and the nodes. Call stop even if it fails.
func (w *world) start(ctx context.Context) (err error) {
	for _, sub := range []string{dataDir, logsDir, recordsDir} {
		if err := os.MkdirAll(filepath.Join(w.dir, sub), 0o700); err != nil {
			return err
		}
	}
	if w.records, err = record.Create(filepath.Join(w.dir, recordsDir), "world"); err != nil {
		return err
	}
	if w.serverBinary, err = natstest.Newest.Binary(ctx); err != nil {
		return err
	}
	if err := w.buildFold(ctx); err != nil {
		return err
	}
	if w.sites == nil {
		return nil
	}
	w.password = rand.Text()
	w.logf("starting %d servers", serverCount)
	if err := w.startCluster(ctx); err != nil {
		return err
	}
	if err := w.connect(); err != nil {
		return err
	}
	if err := w.createBuckets(ctx); err != nil {
		return err
	}
	w.logf("starting %d nodes", len(w.sites))
	return w.startNodes(ctx)
}

// stop ends every process. No event may be running.
func (w *world) stop() error {
	w.killNodes()
	if w.nc != nil {
		w.nc.Close()
	}
	for _, s := range w.servers {
		if s.process != nil {
			s.kill()
		}
	}
	for _, l := range w.links {
		l.Close()
	}
	if w.records == nil {
		return nil
	}
	return w.records.Close()
}

func (w *world) killNodes() {
	for _, n := range w.nodes {
		if n.process != nil {
			n.kill()
		}
	}
}

// newLink returns a link that lasts as long as the world.
func (w *world) newLink(q natstest.Quality, target func() string) (*natstest.Relay, error) {
	l, err := natstest.StartRelay(q, target)
	if err == nil {
		w.links = append(w.links, l)
	}
	return l, err
}

func (w *world) logOf(process string) string { return filepath.Join(w.dir, logsDir, process+".log") }

// logf reports progress, with the time of day as the logs of the processes have it.
func (w *world) logf(format string, args ...any) {
	w.logging.Lock()
	defer w.logging.Unlock()
	fmt.Fprintln(w.Progress, time.Now().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

// during records the time that do takes.
func (w *world) during(r record.Record, do func() error) error {
	r.Start = time.Now()
	err := do()
	r.Finish(err)
	w.records.Add(r)
	return errors.Join(err, w.records.Err())
}

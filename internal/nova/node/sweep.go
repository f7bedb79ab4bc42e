package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
)

// Only a request gives a stream a leader, so an idle stream may have none. One node applies the retention of such
// streams: of those that reach JetStream the same way, the one with the lowest name. Two that do so at once only
// repeat each other's work.

// subjectAlive is where each node announces itself, once in RetainEvery. The body is the node's name, a space, and its
// group. The group is empty while the node can't list the streams.
const subjectAlive = "_NOVA.alive"

// These are multiples of RetainEvery.
const (
	silentRounds = 2  // after which a node counts as lost
	retryRounds  = 3  // before a failed request is repeated
	deniedRounds = 60 // the same if a permission is missing
)

// sweepTimeout bounds a listing, or the work on one stream.
const sweepTimeout = time.Minute

// peers holds the other nodes that have announced themselves. It is safe for concurrent use.
type peers struct {
	mu    sync.Mutex
	nodes map[string]peer
}

type peer struct {
	group  string
	silent int // rounds since its announcement
}

func (p *peers) heard(node, group string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nodes[node] = peer{group: group}
}

// expire counts a round, and reports whether a node was lost.
func (p *peers) expire() (lost bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, node := range p.nodes {
		node.silent++
		p.nodes[name] = node
		if node.silent > silentRounds {
			delete(p.nodes, name)
			lost = true
		}
	}
	return lost
}

// precede reports whether a node of the group has a lower name.
func (p *peers) precede(self, group string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, node := range p.nodes {
		if node.group == group && name < self {
			return true
		}
	}
	return false
}

// sweeper applies the retention of streams that may have no leader. One goroutine runs it.
type sweeper struct {
	n      *Node
	logs   *jslog.Client // repeats no request, so that a stream without a quorum does not hold up the others
	prefix string        // of JetStream's API
	every  time.Duration
	peers  peers

	streams map[nova.Addr]*swept
	listAt  time.Time
	failing bool // the last listing failed
}

// swept is a stream of the last listing.
type swept struct {
	retained
	notBefore   time.Time // of the next visit; a listing clears it
	unavailable bool      // it had no leader in JetStream, so a visit would only hold up the others
}

func (n *Node) startSweeper(logs *jslog.Client, prefix string) error {
	w := &sweeper{n: n, logs: logs, prefix: prefix, every: n.o.RetainEvery, peers: peers{nodes: map[string]peer{}}}

	sub, err := n.nc.Subscribe(subjectAlive, func(m *nats.Msg) {
		if node, group, _ := strings.Cut(string(m.Data), " "); node != n.id {
			w.peers.heard(node, group)
		}
	})
	if err != nil {
		return fmt.Errorf("nova node: subscribe to %s: %w", subjectAlive, err)
	}

	w.announce()
	go func() {
		w.run()
		_ = sub.Unsubscribe() // fails only with the connection
	}()
	return nil
}

// run sweeps until the node or its connection is closed.
func (w *sweeper) run() {
	t := time.NewTicker(w.every)
	defer t.Stop()
	for !w.n.nc.IsClosed() {
		select {
		case <-w.n.done:
			return
		case <-t.C:
			w.round()
		}
	}
}

// group names the JetStream that the node reaches. An announcement may cross a leaf node's link to nodes with other
// streams, so nodes rely on each other only within one NATS cluster.
func (w *sweeper) group() string {
	return w.prefix + cmp.Or(w.n.nc.ConnectedClusterName(), w.n.nc.ConnectedServerId())
}

func (w *sweeper) announce() {
	body := w.n.id + " "
	if !w.failing {
		body += w.group()
	}
	_ = w.n.nc.Publish(subjectAlive, []byte(body)) // fails only with the connection
}

// round visits the streams that are due, unless another node does. It leaves the rest when the next round is due.
func (w *sweeper) round() {
	w.announce()
	lost := w.peers.expire()
	standby := !w.n.nc.IsConnected() || w.peers.precede(w.n.id, w.group())
	if lost || standby {
		w.listAt = time.Time{} // streams may have been written, and then lost their leader
	}
	if standby {
		return
	}

	if !time.Now().Before(w.listAt) {
		until(w.n.done, sweepTimeout, w.list)
	}

	began := time.Now()
	for _, s := range w.streams {
		if s.unavailable || began.Before(s.notBefore) || !s.due(w.n.o.Now) {
			continue
		}
		until(w.n.done, sweepTimeout, func(ctx context.Context) { w.visit(ctx, s) })
		if w.stopping() || time.Since(began) > w.every {
			return
		}
	}
}

// stopping reports whether the node is closed or has no connection, which explains any failure.
func (w *sweeper) stopping() bool {
	select {
	case <-w.n.done:
		return true
	default:
		return !w.n.nc.IsConnected()
	}
}

// list refreshes the streams and their retention.
func (w *sweeper) list(ctx context.Context) {
	all, err := w.logs.Usages(ctx)
	if err != nil {
		if !w.failing && !w.stopping() {
			w.n.o.Logger.Warn("nova: applying retention to idle streams failed", "err", err)
		}
		w.failing = true
		w.listAt = w.retryAt(err)
		return
	}

	pause := idlePause(len(all), w.every)
	streams := make(map[nova.Addr]*swept, len(all))
	for _, u := range all {
		s := new(swept)
		if known := w.streams[u.Addr]; known != nil {
			s.retained = known.retained
			s.unavailable = known.unavailable
		}

		switch {
		case !u.Unavailable:
			s.observe(u)
		case !s.unavailable: // probably an election, which ends soon
			pause = min(pause, retryRounds*w.every)
		}
		s.unavailable = u.Unavailable
		streams[u.Addr] = s
	}
	w.streams = streams
	w.failing = false
	w.listAt = time.Now().Add(pause - w.every/2) // between two ticks
}

func (w *sweeper) retryAt(err error) time.Time {
	if errors.Is(err, nats.ErrPermissionViolation) {
		return time.Now().Add(deniedRounds * w.every)
	}
	return time.Now().Add(retryRounds * w.every)
}

func (w *sweeper) visit(ctx context.Context, s *swept) {
	a := s.usage.Addr
	switch err := w.retain(ctx, s); {
	case errors.Is(err, jslog.ErrNotFound):
		delete(w.streams, a)
	case err != nil && !w.stopping():
		s.notBefore = w.retryAt(err)
		w.n.o.Logger.Warn("nova: applying retention failed", "stream", a.String(), "err", err)
	}
}

func (w *sweeper) retain(ctx context.Context, s *swept) error {
	log, err := w.logs.Open(ctx, s.usage.Addr)
	if err != nil {
		return err
	}
	u, err := log.Usage(ctx)
	if err != nil {
		return err
	}

	written := u.LastSeq != s.usage.LastSeq
	s.observe(u)
	if written { // so it has a leader, which applies the retention
		s.notBefore = w.listAt
		return nil
	}
	return s.apply(ctx, log, w.n.o.Now)
}

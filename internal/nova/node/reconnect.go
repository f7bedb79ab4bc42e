package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/sequencer"
	"github.com/typedfold/fold/runtime/protocol"
)

// A lost connection takes the requests and responses in flight with it. The code in this file ends the waits for them
// early, with the unknown outcome that their timeouts would report.

// checkLeaderEvery is how often a node that waits for a response checks that the leader's node is still subscribed.
const checkLeaderEvery = 500 * time.Millisecond

// reconnected takes the place of the address in a message on subjectEnded. It says that the node may have missed
// requests or lost responses. Older nodes ignore it.
const reconnected = "reconnected"

var errConnectionLost = errors.New("lost its connection to NATS")

func connectionLost(node string) error { return fmt.Errorf("node %s %w", node, errConnectionLost) }

// followConnection handles changes of the connection's status, until it or the node is closed.
func (n *Node) followConnection(changes chan nats.Status) {
	defer n.nc.RemoveStatusListener(changes)
	for {
		select {
		case <-n.done:
			return
		case status := <-changes:
			switch status {
			case nats.RECONNECTING:
				n.abortWaits(n.id)
			case nats.CONNECTED:
				n.resumeLeaders()
			default:
				return
			}
		}
	}
}

// resumeLeaders makes this node's leaders recover their frames in flight, and tells the nodes that wait for them.
func (n *Node) resumeLeaders() {
	leads := false
	for c := range n.chains.Range {
		c.(*chain).giveUp()
		leads = true
	}
	if leads {
		_ = n.nc.Publish(subjectEnded, []byte(n.id+" "+reconnected)) // if it fails, another reconnect follows
	}
}

// wait is a request or a session that waits for a leader on another node.
type wait struct {
	leader remote
	abort  func(error)
}

// abortWaits ends the waits that depend on the connection of a node, which may be this one.
func (n *Node) abortWaits(node string) {
	for key := range n.waits.Range {
		if w := key.(*wait); node == n.id || node == w.leader.node {
			w.abort(connectionLost(node))
		}
	}
}

// onConnectionLoss calls abort, perhaps more than once, if this node or the leader's loses its connection before stop.
func (r remote) onConnectionLoss(abort func(error)) (stop func()) {
	w := &wait{r, abort}
	r.s.n.waits.Store(w, nil)
	timer := time.AfterFunc(checkLeaderEvery, w.checkLeader)
	return func() {
		timer.Stop()
		r.s.n.waits.Delete(w)
	}
}

// checkLeader aborts the wait if the leader's node has left NATS. A node that is merely slow keeps its timeouts.
func (w *wait) checkLeader() {
	n := w.leader.s.n
	if _, waiting := n.waits.Load(w); !waiting {
		return
	}
	time.AfterFunc(checkLeaderEvery, w.checkLeader)
	m := w.leader.message(opKeep, nil) // without a session it changes nothing
	result := <-n.probe(m.Subject, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, checkLeaderEvery)
		defer cancel()
		_, err := n.nc.RequestMsgWithContext(ctx, m)
		return err
	})
	if _, waiting := n.waits.Load(w); waiting && errors.Is(result.Err, nats.ErrNoResponders) {
		w.abort(connectionLost(w.leader.node))
	}
}

// leaderLog is a log whose chains the node knows.
type leaderLog struct {
	sequencer.Log
	s *Stream
}

func (l leaderLog) Chain(node string, replies func(jslog.Reply)) (_ sequencer.Chain, err error) {
	c := &chain{n: l.s.n, unanswered: map[uint64]struct{}{}}
	c.replies = func(r jslog.Reply) {
		l.s.written.Store(true)
		replies(r)
	}
	if c.Chain, err = l.Log.Chain(node, c.reply); err != nil {
		return nil, err
	}
	c.n.chains.Store(c, nil)
	return c, nil
}

// chain tracks which of a leader's messages have no reply.
type chain struct {
	sequencer.Chain
	n       *Node
	replies func(jslog.Reply)

	mu         sync.Mutex
	unanswered map[uint64]struct{}
}

func (c *chain) Send(id uint64, m jslog.Message) error {
	c.mu.Lock()
	c.unanswered[id] = struct{}{}
	c.mu.Unlock()
	return c.Chain.Send(id, m)
}

func (c *chain) reply(r jslog.Reply) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.unanswered, r.ID)
	c.replies(r)
}

// giveUp reports an unknown outcome for each message without a reply. The leader ignores those that it has settled.
func (c *chain) giveUp() {
	err := fmt.Errorf("%w: %w", sequencer.ErrTimeout, connectionLost(c.n.id))
	c.mu.Lock()
	defer c.mu.Unlock()
	for id := range c.unanswered {
		c.replies(jslog.Reply{ID: id, Kind: protocol.FrameUnknown, Err: err})
	}
	clear(c.unanswered)
}

func (c *chain) Close() error {
	c.n.chains.Delete(c)
	return c.Chain.Close()
}

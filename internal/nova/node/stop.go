package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/sequencer"
)

// A request that gets no response has an unknown outcome. So a node that gives up a stream answers every request that
// reaches it, and sees to it that no request is on its way when it unsubscribes.

// subjectEnded is where a node announces that it no longer leads a stream. The body is the node's name, a space, and
// the stream's address. Nodes that don't subscribe learn it from the response to their next request.
const subjectEnded = "_NOVA.ended"

// linger is how long a node goes on answering after that announcement. A server of a NATS cluster hears late that a
// subscription has ended. A request that it routes meanwhile is dropped, without a "no responders".
const linger = 250 * time.Millisecond

// leadEnded handles a message on subjectEnded.
func (n *Node) leadEnded(m *nats.Msg) {
	node, text, _ := strings.Cut(string(m.Data), " ")
	if text == reconnected && node != n.id {
		n.abortWaits(node)
		return
	}
	a, err := nova.ParseAddr(text)
	if err != nil {
		return
	}
	n.mu.Lock()
	s := n.streams[a]
	n.mu.Unlock()
	switch {
	case s == nil:
	case node == deleted:
		s.checkNow()
	default:
		s.forgetLeader(node)
	}
}

// beginCall counts a call whose outcome Close must wait for. Unless it fails, the caller must call n.calls.Done.
func (n *Node) beginCall() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return nova.NotWritten(ErrClosed)
	}
	n.calls.Add(1)
	return nil
}

// awaitCalls waits until each call has its outcome. The node must be closed.
func (n *Node) awaitCalls(ctx context.Context) error {
	ended := make(chan struct{})
	go func() {
		n.calls.Wait()
		close(ended)
	}()
	select {
	case <-ended:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// close releases the stream if this node leads it, and waits until the requests of other nodes have their responses.
func (s *Stream) close(ctx context.Context) error {
	if l, here := s.leading(); here {
		l.v.stopping.Store(new(time.Now().Add(s.n.o.ForwardTimeout / 2))) // before the other node times out
		if err := l.Stop(ctx); err != nil {
			return err
		}
	}
	s.mu.Lock()
	v := s.serves
	s.mu.Unlock()
	if v == nil {
		return nil
	}
	select {
	case <-v.left:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("answer other nodes: %w", ctx.Err())
	}
}

// awaitRelease reports whether the leader is being stopped. If so, it first waits for the release of the stream. A node
// that is turned away earlier would find this one in the log again.
func (v *leaderHost) awaitRelease() bool {
	deadline := v.stopping.Load()
	if deadline == nil {
		return false
	}
	select {
	case <-v.leader.Done():
	case <-time.After(time.Until(*deadline)):
	}
	return true
}

// leave ends the subscription, after close. It returns when NATS has every response, or does not answer.
func (v *leaderHost) leave(why error) {
	s, n := v.s, v.s.n
	// After other failures the log still names this node, and only "no responders" makes another one take over.
	replaced := errors.Is(why, sequencer.ErrStopped) || errors.Is(why, sequencer.ErrSuperseded) ||
		errors.Is(why, jslog.ErrRefused)
	if replaced && (v.forwarded.Load() || n.nc.ConnectedClusterName() != "") {
		_ = n.nc.Publish(subjectEnded, []byte(n.id+" "+s.Addr().String())) // fails only with the connection
		select {
		case <-time.After(linger):
		case <-v.unsubscribed:
		}
	}
	v.unsubscribe()
	select {
	case <-v.unsubscribed:
		v.handlers.Wait()
		if v.forwarded.Load() && n.nc.IsConnected() {
			_ = n.nc.FlushTimeout(n.o.ForwardTimeout) // after that, nobody waits for the responses
		}
	case <-time.After(n.o.ForwardTimeout):
	}
	s.mu.Lock()
	if s.serves == v {
		s.serves = nil
	}
	s.mu.Unlock()
	close(v.left)
}

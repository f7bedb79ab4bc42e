package node

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/sequencer"
)

// Forwarded batches wait while the leader is at its byte limit. They must not block the subscription, which also carries
// fences, session openings and keep-alives.

// handleAppend submits a batch that belongs to no session.
func (v *leaderHost) handleAppend(m *nats.Msg) {
	if err := v.hold(m); err != nil {
		respond(m, responseOf(sequencer.Result{}, err))
		return
	}
	v.handlers.Go(func() {
		// Fail before the forwarding node times out and considers this one dead.
		v.submit(m, v.s.n.o.ForwardTimeout/2)
	})
}

// enqueue queues a batch or the close of a session after that session's earlier messages.
func (v *leaderHost) enqueue(m *nats.Msg) {
	id := m.Header.Get(hdrSession)
	v.mu.Lock()
	s := v.sessions[id]
	v.mu.Unlock()
	err := v.hold(m)
	if err == nil && s != nil {
		v.mu.Lock()
		s.waiting = append(s.waiting, m)
		works := s.draining
		s.draining = true
		v.mu.Unlock()
		if !works {
			v.handlers.Go(func() { v.drain(s) })
		}
		return
	}
	if err == nil {
		v.submit(m, 0) // responds that the session is unknown
		return
	}
	v.drop(m)
	respond(m, responseOf(sequencer.Result{}, err))
}

// drain processes a session's queue until it is empty.
func (v *leaderHost) drain(s *hostedSession) {
	for {
		v.mu.Lock()
		if len(s.waiting) == 0 {
			s.waiting, s.draining = nil, false
			v.mu.Unlock()
			return
		}
		m := s.waiting[0]
		s.waiting[0] = nil
		s.waiting = s.waiting[1:]
		v.mu.Unlock()
		v.submit(m, v.s.n.o.ForwardTimeout)
	}
}

// submit processes one message, waiting a limited time for capacity at the leader.
func (v *leaderHost) submit(m *nats.Msg, within time.Duration) {
	defer v.unhold(m)
	if m.Header.Get(hdrOp) == opClose {
		v.drop(m)
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	v.append(ctx, v.leader, m)
}

// hold counts a waiting message toward the byte limit, or returns an error if it does not fit.
func (v *leaderHost) hold(m *nats.Msg) error {
	most := cmp.Or(v.s.n.o.MaxBytes, sequencer.DefaultMaxBytes)
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.held > 0 && v.held+m.Size() > most {
		return nova.NotWritten(fmt.Errorf("the leader's queue of forwarded batches is full: %d of %d bytes", v.held, most))
	}
	v.held += m.Size()
	return nil
}

func (v *leaderHost) unhold(m *nats.Msg) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.held -= m.Size()
}

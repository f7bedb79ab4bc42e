package node

import (
	"context"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/sequencer"
)

// ReadState returns the stream's state at some moment after the call began.
//
// The leader confirms the state with a write, which a full account or server refuses. A stream with one replica can do
// without that write, since its only server has no stale copy.
func (s *Stream) ReadState(ctx context.Context) (sequencer.State, error) {
	state, refused := s.confirmState(ctx)
	if !jslog.IsFull(refused) {
		return state, refused
	}

	last, err := s.log.Last(ctx)
	if err == nil {
		err = s.log.Current(ctx) // the stream may have got more replicas
	}
	if err != nil {
		return sequencer.State{}, err
	}

	if s.log.Replicated() || last.Seq == 0 {
		// The cause is not wrapped, or the client would be told that it lacks a permission.
		return sequencer.State{}, nova.Errorf(nova.CodeUnavailable,
			"JetStream has no room for the write that confirms a read of this stream: %v", refused)
	}

	f, err := frame.Parse(last.Payload)
	if err != nil {
		return sequencer.State{}, err
	}
	after := f.After()
	return sequencer.State{Tail: after.Position(), Token: after.Token, Fence: after.Fence}, nil
}

// confirmState returns the state that the leader has confirmed with a write.
func (s *Stream) confirmState(ctx context.Context) (state sequencer.State, err error) {
	err = s.withLeader(ctx, func(p leaderClient) error {
		state, err = p.ReadState(ctx)
		return err
	})
	return state, err
}

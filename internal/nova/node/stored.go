package node

import (
	"context"
	"fmt"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
)

// Stored is a stream's state as last written to its log.
type Stored struct {
	Tail          nova.Position
	Token, Leader string
}

// Stored returns a stream's state for display. Unlike Describe it writes nothing and never takes the stream over, so it
// works on a full disk, and may be stale.
func (n *Node) Stored(ctx context.Context, a nova.Addr) (Stored, error) {
	s, err := n.Stream(ctx, a)
	if err != nil {
		return Stored{}, err
	}
	last, err := s.log.Last(ctx)
	if err != nil {
		return Stored{}, err
	}
	if last.Seq == 0 {
		return Stored{}, nova.Errorf(nova.CodeUnavailable, "JetStream holds no frame; `nova describe %s` gives the reason", a)
	}
	f, err := frame.Parse(last.Payload)
	if err != nil {
		return Stored{}, fmt.Errorf("%w: frame at log sequence %d: %w", jslog.ErrDamaged, last.Seq, err)
	}
	state := f.After()
	leader, err := s.Leader(ctx)
	return Stored{Tail: state.Position(), Token: state.Token, Leader: leader}, err
}

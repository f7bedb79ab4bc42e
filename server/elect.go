package server

import (
	"context"
	"fmt"

	"connectrpc.com/connect"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/node"
)

func (r rpc) Elect(ctx context.Context, q *connect.Request[novav1.ElectRequest]) (*connect.Response[novav1.ElectResponse], error) {
	st, err := r.s.stream(ctx, VerbFence, q.Msg.GetAddr())
	if err != nil {
		return nil, err
	}
	b := node.Ballot{Token: q.Msg.GetFencingToken(), After: q.Msg.GetAfterFence()}
	switch action := q.Msg.GetAction(); action {
	case novav1.ElectAction_ELECT_ACTION_UNSPECIFIED:
	case novav1.ElectAction_ELECT_ACTION_CLAIM:
		b.Claims = true
	case novav1.ElectAction_ELECT_ACTION_BEAT:
		b.Beats = true
	case novav1.ElectAction_ELECT_ACTION_RESIGN:
		b.Beats, b.Resigns = true, true
	default:
		return nil, fmt.Errorf("%w: unknown action %d", nova.ErrInvalid, action)
	}
	seen, err := st.Elect(ctx, b)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&novav1.ElectResponse{FencingToken: seen.Token, Fence: seen.Fence, Beat: seen.Beat, Resigned: seen.Resigned}), nil
}

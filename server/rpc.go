package server

import (
	"context"
	"fmt"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/node"
)

// rpc implements the gRPC and Connect service. The interceptor converts its errors.
type rpc struct{ s *Server }

func (r rpc) Append(ctx context.Context, q *connect.Request[novav1.AppendRequest]) (*connect.Response[novav1.AppendResponse], error) {
	st, err := r.s.stream(ctx, VerbAppend, q.Msg.GetAddr())
	if err != nil {
		return nil, err
	}
	a := node.Append{Records: recordsOf(q.Msg.GetBatch()),
		Token: q.Msg.GetFencingToken()}
	if b := q.Msg.GetBatch(); b != nil && b.MatchSeqNum != nil {
		a.HasMatch, a.Match = true, b.GetMatchSeqNum()
	}
	got, err := r.s.append(ctx, st, a)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&novav1.AppendResponse{Start: positionOf(got.Start), End: positionOf(got.End), Tail: positionOf(got.Tail)}), nil
}

func recordsOf(b *novav1.Batch) []nova.Record {
	records := make([]nova.Record, len(b.GetRecords()))
	for i, r := range b.GetRecords() {
		records[i].Body = r.GetBody()
		if hs := r.GetHeaders(); len(hs) > 0 {
			records[i].Headers = make([]nova.Header, len(hs))
			for j, h := range hs {
				records[i].Headers[j] = nova.Header{Name: h.GetName(), Value: h.GetValue()}
			}
		}
	}
	return records
}

func (r rpc) Tail(ctx context.Context, q *connect.Request[novav1.TailRequest]) (*connect.Response[novav1.TailResponse], error) {
	st, err := r.s.stream(ctx, VerbRead, q.Msg.GetAddr())
	if err != nil {
		return nil, err
	}
	now, err := st.ReadState(ctx)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&novav1.TailResponse{Tail: positionOf(now.Tail)}), nil
}

func (r rpc) Fence(ctx context.Context, q *connect.Request[novav1.FenceRequest]) (*connect.Response[novav1.FenceResponse], error) {
	st, err := r.s.stream(ctx, VerbFence, q.Msg.GetAddr())
	if err != nil {
		return nil, err
	}
	tail, err := st.Fence(ctx, q.Msg.GetFencingToken())
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&novav1.FenceResponse{Tail: positionOf(tail)}), nil
}

func (r rpc) FencingToken(ctx context.Context, q *connect.Request[novav1.FencingTokenRequest]) (*connect.Response[novav1.FencingTokenResponse], error) {
	st, err := r.s.stream(ctx, VerbRead, q.Msg.GetAddr())
	if err != nil {
		return nil, err
	}
	now, err := st.ReadState(ctx)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&novav1.FencingTokenResponse{FencingToken: now.Token}), nil
}

func (r rpc) Trim(ctx context.Context, q *connect.Request[novav1.TrimRequest]) (*connect.Response[novav1.TrimResponse], error) {
	st, err := r.s.stream(ctx, VerbAdmin, q.Msg.GetAddr())
	if err != nil {
		return nil, err
	}
	first, err := st.Trim(ctx, q.Msg.GetSeqNum())
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&novav1.TrimResponse{First: positionOf(first)}), nil
}

func (r rpc) CreateStream(ctx context.Context, q *connect.Request[novav1.CreateStreamRequest]) (*connect.Response[novav1.CreateStreamResponse], error) {
	a, err := r.s.allowed(ctx, VerbAdmin, q.Msg.GetAddr())
	if err != nil {
		return nil, err
	}
	c := node.Config{Replicas: int(q.Msg.GetReplicas()), Memory: q.Msg.GetMemory(), Retention: retentionOf(q.Msg.GetRetention())}
	if err := r.s.node.Create(ctx, a, c); err != nil {
		return nil, err
	}
	return connect.NewResponse(&novav1.CreateStreamResponse{}), nil
}

func retentionOf(r *novav1.Retention) node.Retention {
	return node.Retention{MaxAge: r.GetMaxAge().AsDuration(), MaxBytes: r.GetMaxBytes(), MaxRecords: r.GetMaxRecords()}
}

func (r rpc) ListStreams(ctx context.Context, q *connect.Request[novav1.ListStreamsRequest]) (*connect.Response[novav1.ListStreamsResponse], error) {
	all, err := r.s.list(ctx, q.Msg.GetNamespace())
	if err != nil {
		return nil, err
	}
	out := &novav1.ListStreamsResponse{}
	for _, d := range all {
		out.Streams = append(out.Streams, streamOf(d))
	}
	return connect.NewResponse(out), nil
}

func streamOf(d node.Description) *novav1.Stream {
	s := &novav1.Stream{
		Addr: d.Addr.String(), Created: timestamppb.New(d.Created), Replicas: uint32(max(d.Replicas, 0)), Memory: d.Memory, Bytes: d.Bytes,
		Retention:   &novav1.Retention{MaxBytes: d.Retention.MaxBytes, MaxRecords: d.Retention.MaxRecords},
		Unavailable: d.Unavailable,
	}
	if d.Retention.MaxAge > 0 {
		s.Retention.MaxAge = durationpb.New(d.Retention.MaxAge)
	}
	return s
}

func (r rpc) DescribeStream(ctx context.Context, q *connect.Request[novav1.DescribeStreamRequest]) (*connect.Response[novav1.DescribeStreamResponse], error) {
	st, err := r.s.stream(ctx, VerbRead, q.Msg.GetAddr())
	if err != nil {
		return nil, err
	}
	d, err := st.Describe(ctx)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&novav1.DescribeStreamResponse{
		Stream: streamOf(d.Description), First: positionOf(d.First), Tail: positionOf(d.Tail), FencingToken: d.Token, Leader: d.Leader,
	}), nil
}

func (r rpc) DeleteStream(ctx context.Context, q *connect.Request[novav1.DeleteStreamRequest]) (*connect.Response[novav1.DeleteStreamResponse], error) {
	a, err := r.s.allowed(ctx, VerbAdmin, q.Msg.GetAddr())
	if err != nil {
		return nil, err
	}
	if err := r.s.node.Delete(ctx, a); err != nil {
		return nil, err
	}
	return connect.NewResponse(&novav1.DeleteStreamResponse{}), nil
}

func (r rpc) Read(ctx context.Context, q *connect.Request[novav1.ReadRequest], out *connect.ServerStream[novav1.ReadResponse]) error {
	st, err := r.s.stream(ctx, VerbRead, q.Msg.GetAddr())
	if err != nil {
		return err
	}
	reportIgnored(q.Msg, q.Header(), out.ResponseHeader())
	start := node.Start{Clamp: q.Msg.GetClamp(), Heartbeats: q.Msg.GetFollow() && q.Msg.GetHeartbeats()}
	if start.Heartbeats {
		out.ResponseHeader().Set(nova.HeartbeatsHeader, "true")
	}
	switch from := q.Msg.GetStart().(type) {
	case *novav1.ReadRequest_SeqNum:
		start.N, start.Previous = from.SeqNum, q.Msg.GetPreviousTimestamp()
	case *novav1.ReadRequest_TailOffset:
		start.Kind, start.N = node.FromTail, from.TailOffset
	case *novav1.ReadRequest_Timestamp:
		start.Kind, start.N = node.FromTime, uint64(max(from.Timestamp, 0))
	}
	p := newPageWriter(out, directOf(ctx), q.Msg.GetBrief())
	next, err := st.Read(ctx, start, q.Msg.GetLimit(), q.Msg.GetFollow(), r.s.countReads(st.Addr().Namespace, p))
	if err != nil {
		_ = p.Pause() // deliver the records read so far; err is the more useful error
		return err
	}
	return p.end(next)
}

func positionOf(p nova.Position) *novav1.Position {
	return &novav1.Position{SeqNum: p.SeqNum, Timestamp: p.Timestamp}
}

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

package foldtest

import (
	"context"
	"net/http"
	"net/http/httptest"

	"connectrpc.com/connect"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
	"github.com/typedfold/fold/gen/go/nova/v1/novav1connect"
	"github.com/typedfold/fold/internal/fold/projection"
	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/rpcerr"
	"github.com/typedfold/fold/runtime/protocol"
)

// server answers a client's appends, fences and elections from a stream in memory.
type server struct {
	novav1connect.UnimplementedDataPlaneServiceHandler
	*http.ServeMux
	stream *stream

	// These are guarded by stream.mu.
	token, resigned string
	fence, beats    uint64
}

func newServer(st *stream) *server {
	s := &server{ServeMux: http.NewServeMux(), stream: st}
	s.Handle(novav1connect.NewDataPlaneServiceHandler(s))
	s.Handle(novav1connect.NewElectionServiceHandler(s))
	return s
}

// Do implements connect.HTTPClient.
func (s *server) Do(q *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	s.ServeHTTP(w, q)
	return w.Result(), nil
}

func (s *server) Append(_ context.Context, q *connect.Request[novav1.AppendRequest]) (*connect.Response[novav1.AppendResponse], error) {
	s.stream.mu.Lock()
	defer s.stream.mu.Unlock()
	batch, start := q.Msg.GetBatch(), s.tail()
	a := protocol.Append{Token: q.Msg.GetFencingToken(), HasMatch: batch.MatchSeqNum != nil, Match: batch.GetMatchSeqNum()}
	switch protocol.AdmitAppend(a, protocol.AppendSeen{Leads: true, Installed: s.token, Cursor: start.GetSeqNum()}) {
	case protocol.AppendFenced:
		return nil, rpcerr.Encode(nova.Fenced(s.token), "")
	case protocol.AppendMissed:
		return nil, rpcerr.Encode(nova.Missed(a.Match, nova.Position{SeqNum: start.GetSeqNum()}), "")
	}
	for _, r := range batch.GetRecords() {
		var headers []byte
		for _, h := range r.GetHeaders() {
			headers = projection.AppendHeader(headers, h.GetName(), h.GetValue())
		}
		s.stream.add(string(headers), r.GetBody())
	}
	return connect.NewResponse(&novav1.AppendResponse{Start: start, End: s.tail(), Tail: s.tail()}), nil
}

func (s *server) Fence(_ context.Context, q *connect.Request[novav1.FenceRequest]) (*connect.Response[novav1.FenceResponse], error) {
	s.stream.mu.Lock()
	defer s.stream.mu.Unlock()
	if err := elect.CheckManual(q.Msg.GetFencingToken()); err != nil {
		return nil, rpcerr.Encode(nova.Errorf(nova.CodeInvalid, "fencing token: %v", err), "")
	}
	s.install(q.Msg.GetFencingToken())
	return connect.NewResponse(&novav1.FenceResponse{Tail: s.tail()}), nil
}

func (s *server) Elect(_ context.Context, q *connect.Request[novav1.ElectRequest]) (*connect.Response[novav1.ElectResponse], error) {
	s.stream.mu.Lock()
	defer s.stream.mu.Unlock()
	switch action, token := q.Msg.GetAction(), q.Msg.GetFencingToken(); {
	case action == novav1.ElectAction_ELECT_ACTION_CLAIM && protocol.TermInstalls(q.Msg.GetAfterFence(), s.fence):
		s.install(token)
	case action == novav1.ElectAction_ELECT_ACTION_BEAT && token == s.token:
		s.beats++
	case action == novav1.ElectAction_ELECT_ACTION_RESIGN && token == s.token:
		s.resigned = token
	}
	return connect.NewResponse(&novav1.ElectResponse{FencingToken: s.token, Fence: s.fence, Beat: s.beats, Resigned: s.token != "" && s.token == s.resigned}), nil
}

func (s *server) install(token string) {
	if protocol.FenceInstalls(token, s.token) {
		s.token = token
		s.fence++
	}
}

func (s *server) tail() *novav1.Position {
	return &novav1.Position{SeqNum: uint64(len(s.stream.records))}
}

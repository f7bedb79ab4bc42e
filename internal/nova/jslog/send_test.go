package jslog

import (
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/runtime/protocol"
)

// nats.go writes headers in any order, and nats-server 2.10 gives up a search at the first name with the right prefix.
func TestMessagesForAnyServerNameNoOtherSubject(t *testing.T) {
	s := &Sender{l: &Log{record: "records"}}
	opening := s.message(1, Message{Opens: true, Control: 7})
	if got := opening.Header.Get(hdrSubject); got != "7" || opening.Subject != "records" {
		t.Errorf("the opening frame expects %q of subject %q, want 7 of records", got, opening.Subject)
	}
	for _, m := range []Message{{Opens: true}, {Serial: true}} {
		if got, ok := s.message(1, m).Header[hdrSubjectOf]; ok {
			t.Errorf("%+v checks subject %q, want no such header", m, got)
		}
	}
}

func TestInsufficientResourcesMeanAFullServerOnlyForAPublishToOneReplica(t *testing.T) {
	ack := &nats.Msg{Data: []byte(`{"error":{"code":503,"err_code":10023,"description":"insufficient resources"}}`)}
	l := new(Log)

	l.replicas.Store(1)
	if r := l.replyOf(1, ack); r.Kind != protocol.FrameRefused || !IsFull(r.Err) {
		t.Errorf("one replica: got %+v, want a refusal for lack of storage", r)
	}
	l.replicas.Store(3)
	if r := l.replyOf(1, ack); r.Kind != protocol.FrameUnknown || IsFull(r.Err) {
		t.Errorf("three replicas: got %+v, want an unknown outcome, which the next stream leader settles", r)
	}
	if err := translate(&jetstream.APIError{Code: 503, ErrorCode: codeNoResources}); IsFull(err) {
		t.Errorf("a request: got %v, want no advice on storage", err)
	}
}

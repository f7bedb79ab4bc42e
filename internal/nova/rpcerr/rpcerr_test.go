package rpcerr

import (
	"errors"
	"testing"

	"connectrpc.com/connect"

	"github.com/typedfold/fold/internal/nova"
)

func TestRoundTrip(t *testing.T) {
	why, first, tail := errors.New("why"), nova.Position{SeqNum: 2, Timestamp: 3}, nova.Position{SeqNum: 7, Timestamp: 9}
	for e, code := range map[*nova.Error]connect.Code{
		nova.Fenced("g"):                  connect.CodeFailedPrecondition,
		nova.Missed(0, tail):              connect.CodeFailedPrecondition,
		nova.OutOfRange(0, first, tail):   connect.CodeOutOfRange,
		nova.NotWritten(why):              connect.CodeUnavailable,
		nova.MaybeWritten(why):            connect.CodeUnavailable,
		{Code: nova.CodeExists, Err: why}: connect.CodeAlreadyExists,
		{Code: nova.CodeBusy, Outcome: nova.NothingWritten, Err: why}: connect.CodeResourceExhausted,
	} {
		sent := Encode(e, "")
		got := Decode(sent)
		if sent.Code() != code || sent.Message() != e.Error() || got.Error() != e.Error() {
			t.Errorf("%v was sent as %v and received as %v", e, sent, got)
		}
		got.Err = e.Err
		if *got != *e {
			t.Errorf("got %#v, want %#v", got, e)
		}
	}
	if denied := Encode(&nova.Error{Code: nova.CodePermissionDenied, Outcome: nova.NothingWritten, Err: why}, ""); len(denied.Details()) > 0 {
		t.Error("clients would retry a missing permission")
	}
}

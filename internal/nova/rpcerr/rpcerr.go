// Package rpcerr converts a nova.Error to a Connect error and back.
package rpcerr

import (
	"cmp"
	"errors"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
	"github.com/typedfold/fold/internal/nova"
)

// Code returns the Connect code for c.
func Code(c nova.Code) (code connect.Code) {
	switch c {
	case nova.CodeFenced, nova.CodeMissed:
		return connect.CodeFailedPrecondition
	case nova.CodeBusy, nova.CodeTooLarge:
		return connect.CodeResourceExhausted
	case nova.CodeMediaType:
		return connect.CodeInvalidArgument
	case nova.CodeHistoryChanged:
		return connect.CodeDataLoss
	}
	if code.UnmarshalText([]byte(c)) != nil { // the other codes have Connect's names
		return connect.CodeUnknown
	}
	return code
}

// Encode returns e as a Connect error. An error that an operator may need to find in the log ends with the request ID.
func Encode(e *nova.Error, requestID string) *connect.Error {
	suffix := ""
	if requestID != "" && (e.Code == nova.CodeInternal || e.Code == nova.CodeUnavailable || e.Code == nova.CodeDataLoss) {
		suffix = " (request " + requestID + ")"
	}
	out := connect.NewError(Code(e.Code), errors.New(e.Error()+suffix))
	reason := strings.ToValidUTF8(e.Err.Error(), "?") + suffix // or the detail would not marshal
	var detail proto.Message
	switch {
	case e.Code == nova.CodeFenced:
		detail = &novav1.FencingTokenMismatch{Installed: e.Installed}
	case e.Code == nova.CodeMissed:
		detail = &novav1.SequenceMismatch{Tail: toProto(e.Tail)}
	case e.Code == nova.CodeOutOfRange:
		detail = &novav1.OutOfRange{First: toProto(e.First), Tail: toProto(e.Tail)}
	case e.Code == nova.CodeHistoryChanged:
		detail = &novav1.HistoryChanged{}
	case e.Indefinite():
		detail = &novav1.OutcomeUnknown{Reason: reason}
	case e.Outcome == nova.NothingWritten && e.Code != nova.CodePermissionDenied: // this detail makes clients retry
		detail = &novav1.NothingWritten{Reason: reason}
	default:
		return out
	}
	if d, err := connect.NewErrorDetail(detail); err == nil {
		out.AddDetail(d)
	}
	return out
}

// Decode returns the error that a server or proxy sent. Details take precedence over the code. SeqNum is not transmitted.
func Decode(sent *connect.Error) *nova.Error {
	e, reason := &nova.Error{Code: nova.Code(sent.Code().String())}, ""
	if sent.Code() == connect.CodeResourceExhausted {
		e.Code, e.Outcome = nova.CodeBusy, nova.NothingWritten
	} else if sent.Code() == connect.CodeOutOfRange {
		e.Code = nova.CodeInternal // unless a detail has the range
	}
	for _, d := range sent.Details() {
		value, _ := d.Value() // nil for an unknown detail
		switch v := value.(type) {
		case *novav1.FencingTokenMismatch:
			e.Code, e.Installed = nova.CodeFenced, v.GetInstalled()
		case *novav1.SequenceMismatch:
			e.Code, e.Tail = nova.CodeMissed, fromProto(v.GetTail())
		case *novav1.OutOfRange:
			e.Code, e.First, e.Tail = nova.CodeOutOfRange, fromProto(v.GetFirst()), fromProto(v.GetTail())
		case *novav1.HistoryChanged:
			e.Code = nova.CodeHistoryChanged
		case *novav1.OutcomeUnknown:
			e.Outcome, reason = nova.OutcomeUnknown, v.GetReason()
		case *novav1.NothingWritten:
			e.Outcome, reason = nova.NothingWritten, v.GetReason()
		}
	}
	e.Err = errors.New(cmp.Or(reason, sent.Message())) // older servers send no reason
	return e
}

func toProto(p nova.Position) *novav1.Position {
	return &novav1.Position{SeqNum: p.SeqNum, Timestamp: p.Timestamp}
}

func fromProto(p *novav1.Position) nova.Position {
	return nova.Position{SeqNum: p.GetSeqNum(), Timestamp: p.GetTimestamp()}
}

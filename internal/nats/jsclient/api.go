package jsclient

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/hedge"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/sys/pace"
)

// API sends JetStream API requests over one connection, each with a deadline.
type API struct {
	Conn      *nats.Conn
	Prefix    string // ends with a dot
	timeout   time.Duration
	newError  func(*Refusal) error
	Reach     *Reach
	Leftovers *Leftovers
	Crowd     *pace.Crowd
	// Line sends urgent requests, and repeats a slow one over a second connection. It holds nil until the side bucket
	// for session heartbeats is opened.
	Line *atomic.Pointer[hedge.Line]
	// Heartbeats reports whether this client's bucket stores session heartbeats.
	Heartbeats bool
}

// New returns the API of js for one bucket. timeout bounds each request. newError converts an error response, and
// must use [WithCode].
func New(js jetstream.JetStream, timeout time.Duration, newError func(*Refusal) error) API {
	return API{
		Conn: js.Conn(), Prefix: jsapi.Prefix(js), timeout: timeout, newError: newError,
		Reach: new(Reach), Leftovers: new(Leftovers), Crowd: new(pace.Crowd), Line: new(atomic.Pointer[hedge.Line]),
	}
}

func (a API) IsDefault() bool { return a.Prefix == jetstream.DefaultAPIPrefix }

// ErrUnparsable means that a reply is not the expected JSON.
var ErrUnparsable = errors.New("answer can't be parsed")

// Request sends body as JSON until there is a reply, and decodes it into out. The request must be idempotent. An error
// response is returned as an error with a [Code].
func (a API) Request(ctx context.Context, subject string, body, out any) error {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	answer, err := Resend(ctx, a, ResendEvery, func(ctx context.Context) ([]byte, error) {
		return a.Send(ctx, subject, body, nil)
	})
	if err != nil {
		return err
	}
	return parseAnswer(subject, answer, out)
}

// Send makes one attempt of a request. It returns the answer, and reads it into out unless that is nil.
func (a API) Send(ctx context.Context, subject string, body, out any) (answer []byte, err error) {
	var data []byte
	if body != nil {
		if data, err = json.Marshal(body); err != nil {
			return nil, fmt.Errorf("encode %s: %w", subject, err)
		}
	}
	began := time.Now()
	msg, err := a.Exchange(ctx, &nats.Msg{Subject: a.Prefix + subject, Data: data})
	moved := errors.Is(err, nats.ErrDisconnected) && a.Reach.movedSince(began)
	noReplicaListens := errors.Is(err, nats.ErrNoResponders) && a.Reach.IsReplicated()
	if moved || noReplicaListens {
		err = fmt.Errorf("%w: %w", errNoQuorum, err)
	}
	if err != nil {
		return nil, fmt.Errorf("request %s: %w", subject, err)
	}
	var refusal struct {
		Error *Refusal `json:"error"`
	}
	if err := parseAnswer(subject, msg.Data, &refusal); err != nil {
		return nil, err
	}
	if refusal.Error != nil {
		if refusal.Error.ErrCode == codeClusterUnavailable {
			a.Reach.noteCutOff()
			if strings.HasPrefix(subject, "STREAM.") { // a consumer also needs the meta leader
				a.Reach.NoteLeaderless()
			}
		}
		return nil, a.newError(refusal.Error)
	}
	return msg.Data, parseAnswer(subject, msg.Data, out)
}

func parseAnswer(subject string, answer []byte, out any) error {
	if out == nil {
		return nil
	}
	if err := json.Unmarshal(answer, out); err != nil {
		return fmt.Errorf("request %s: %w: %w", subject, ErrUnparsable, err)
	}
	return nil
}

// exchangeOnce sends one message and waits for the reply. It returns early on a disconnect, which loses the reply.
// Otherwise a server restart would cost the whole timeout.
func (a API) exchangeOnce(ctx context.Context, msg *nats.Msg) (*nats.Msg, error) {
	return a.ExchangeWith(ctx, msg, a.Conn.RequestMsgWithContext)
}

// ExchangeWith sends msg once and returns the reply. It sends through request, which must call the connection's
// RequestMsgWithContext.
func (a API) ExchangeWith(ctx context.Context, msg *nats.Msg, request natsperm.Requester) (*nats.Msg, error) {
	ctx, stop := a.WhileConnected(ctx)
	defer stop()
	reply, err := natsperm.RequestWith(ctx, a.Conn, msg, a.checkingImport(msg.Subject, request))
	if err != nil && context.Cause(ctx) == nats.ErrDisconnected {
		err = nats.ErrDisconnected
	}
	return reply, err
}

// WhileConnected returns a context that is also cancelled on a disconnect, with the cause nats.ErrDisconnected. Call
// stop to release it.
func (a API) WhileConnected(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	broken := a.Conn.StatusChanged(nats.RECONNECTING, nats.CLOSED)
	var wg sync.WaitGroup
	wg.Go(func() {
		select {
		case _, open := <-broken:
			if open {
				cancel(nats.ErrDisconnected)
			}
		case <-ctx.Done():
		}
	})
	return ctx, func() {
		cancel(nil)
		a.Conn.RemoveStatusListener(broken)
		wg.Wait()
	}
}

// StreamInfo returns the answer of a leader that is in contact with its replicas, through another server if need be.
func (a API) StreamInfo(ctx context.Context, stream string) (*jetstream.StreamInfo, error) {
	return a.StreamInfoWith(ctx, stream, nil)
}

// StreamInfoWith reads a stream's info. body has the options of the STREAM.INFO request, such as subjects_filter, and
// may be nil.
func (a API) StreamInfoWith(ctx context.Context, stream string, body any) (*jetstream.StreamInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	stall := min(stallWait, a.timeout*3/4)
	defer a.OnStall(stall, func() { a.tryAnotherServer(ctx, stream, stall) })()
	return Resend(ctx, a, ResendEvery, func(ctx context.Context) (*jetstream.StreamInfo, error) {
		return a.streamInfoOnce(ctx, stream, body)
	})
}

// streamInfoOnce makes one attempt of StreamInfoWith.
func (a API) streamInfoOnce(ctx context.Context, stream string, body any) (*jetstream.StreamInfo, error) {
	var info jetstream.StreamInfo
	asked, stored := time.Now(), a.Reach.Stored.Load()
	_, err := a.Send(ctx, "STREAM.INFO."+stream, body, &info)
	if err == nil && hasUnclearReplica(&info) && !hasUnclearReplica(a.Reach.LastInfo()) {
		// A second look settles it.
		info, asked = jetstream.StreamInfo{}, time.Now()
		_, err = a.Send(ctx, "STREAM.INFO."+stream, body, &info)
	}
	if err != nil {
		return nil, err
	}
	a.Crowd.Answered(time.Since(asked), time.Now())
	a.Reach.note(&info, bucket.Since(asked))
	if !fromLeader(&info) {
		a.Reach.NoteLeaderless()
		return nil, errNoQuorum
	}
	if info.State.LastSeq < stored { // the bucket was re-created or restored
		a.Reach.Stored.Store(0)
	}
	a.Reach.NoteStored(info.State.LastSeq)
	return &info, nil
}

// StoredMsg holds a stream message. Its JSON tags match the STREAM.MSG.GET response.
type StoredMsg struct {
	Subject string    `json:"subject"`
	Seq     uint64    `json:"seq"`
	Header  []byte    `json:"hdrs"`
	Data    []byte    `json:"data"`
	Time    time.Time `json:"time"`
	// Delivered replaces Header in a message from a consumer.
	Delivered nats.Header
}

// Size returns the bytes of the value and the headers.
func (m StoredMsg) Size() uint64 { return uint64(MessageSize(m.Headers(), m.Data)) }

// Headers returns the message's headers, or nil if it has none that can be parsed.
func (m StoredMsg) Headers() nats.Header {
	if len(m.Header) == 0 {
		return m.Delivered
	}
	h, _ := nats.DecodeHeadersMsg(m.Header) // it returns nil with an error
	return h
}

type MsgGetRequest struct {
	Seq     uint64 `json:"seq,omitempty"`
	LastFor string `json:"last_by_subj,omitempty"`
	NextFor string `json:"next_by_subj,omitempty"` // the first from Seq on
	// OrCount lets the stream's info show that the literal subject LastFor has no message.
	OrCount bool `json:"-"`
}

// Message sends a STREAM.MSG.GET; found is false when there is no such message. kvstream says when that is safe.
func (a API) Message(ctx context.Context, stream string, req MsgGetRequest) (msg StoredMsg, found bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	msg, err = Resend(ctx, a, ResendEvery, func(ctx context.Context) (StoredMsg, error) {
		return a.MessageOnce(ctx, stream, req)
	})
	return msg, err == nil && msg.Seq != 0, err
}

// MessageOnce makes one attempt of message. Its result is zero if there is no such message.
func (a API) MessageOnce(ctx context.Context, stream string, req MsgGetRequest) (StoredMsg, error) {
	var reply struct {
		Message StoredMsg `json:"message"`
	}
	_, err := a.Send(ctx, "STREAM.MSG.GET."+stream, req, &reply)
	switch {
	case Code(err) == codeNoMessage:
		return StoredMsg{}, nil
	case Code(err) == codeClusterUnavailable && req.OrCount:
		if a.lacksSubject(ctx, stream, req.LastFor) {
			return StoredMsg{}, nil
		}
	case err == nil && reply.Message.Seq == 0:
		err = fmt.Errorf("request STREAM.MSG.GET.%s: %w", stream, ErrUnparsable)
	}
	a.Reach.NoteStored(reply.Message.Seq)
	return reply.Message, err
}

// lacksSubject reports whether a stream leader that is in contact with a majority has no message of a literal subject.
// Unlike STREAM.MSG.GET, that needs no meta leader.
func (a API) lacksSubject(ctx context.Context, stream, subject string) bool {
	info, err := a.streamInfoOnce(ctx, stream, map[string]string{"subjects_filter": subject})
	return err == nil && info.State.Subjects[subject] == 0
}

// MessageSize returns the size that the server's limits apply to.
func MessageSize(h nats.Header, value []byte) int64 {
	if len(h) == 0 {
		return int64(len(value))
	}
	return headerSize(h) + int64(len(value))
}

// headerSize returns the encoded size of h.
func headerSize(h nats.Header) int64 {
	n := len("NATS/1.0\r\n") + len("\r\n")
	for name, values := range h {
		for _, v := range values {
			n += len(name) + len(": ") + len(v) + len("\r\n")
		}
	}
	return int64(n)
}

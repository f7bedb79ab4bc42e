package natskv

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

	"github.com/typedfold/fold/internal/bucket"
	"github.com/typedfold/fold/internal/nats/hedge"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/pace"
	"github.com/typedfold/fold/internal/natsperm"
)

// api sends JetStream API requests over one connection, each with a deadline.
type api struct {
	nc        *nats.Conn
	prefix    string // ends with a dot
	timeout   time.Duration
	reach     *reach
	leftovers *leftovers
	crowd     *pace.Crowd
	// line is set once the heartbeat bucket was opened. heartbeats is true for that bucket itself.
	line       *atomic.Pointer[hedge.Line]
	heartbeats bool
}

func newAPI(js jetstream.JetStream, timeout time.Duration) api {
	return api{
		nc: js.Conn(), prefix: jsapi.Prefix(js), timeout: timeout,
		reach: new(reach), leftovers: new(leftovers), crowd: new(pace.Crowd), line: new(atomic.Pointer[hedge.Line]),
	}
}

func (a api) isDefault() bool { return a.prefix == jetstream.DefaultAPIPrefix }

// errUnparsable means that a reply is not the expected JSON.
var errUnparsable = errors.New("answer can't be parsed")

// request sends body as JSON until there is a reply, and decodes it into out. The request must be idempotent. An error
// response is returned as an *APIError.
func (a api) request(ctx context.Context, subject string, body, out any) error {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	answer, err := resend(ctx, a, resendEvery, func(ctx context.Context) ([]byte, error) { return a.send(ctx, subject, body, nil) })
	if err != nil {
		return err
	}
	return parseAnswer(subject, answer, out)
}

// send makes one attempt of a request. It returns the answer, and reads it into out unless that is nil.
func (a api) send(ctx context.Context, subject string, body, out any) (answer []byte, err error) {
	var data []byte
	if body != nil {
		if data, err = json.Marshal(body); err != nil {
			return nil, fmt.Errorf("encode %s: %w", subject, err)
		}
	}
	began := time.Now()
	msg, err := a.exchange(ctx, &nats.Msg{Subject: a.prefix + subject, Data: data})
	moved := errors.Is(err, nats.ErrDisconnected) && a.reach.movedSince(began)
	if moved || errors.Is(err, nats.ErrNoResponders) && a.reach.isReplicated() {
		err = fmt.Errorf("%w: %w", errNoQuorum, err)
	}
	if err != nil {
		return nil, fmt.Errorf("request %s: %w", subject, err)
	}
	var refusal struct {
		Error *APIError `json:"error"`
	}
	if err := parseAnswer(subject, msg.Data, &refusal); err != nil {
		return nil, err
	}
	if refusal.Error != nil {
		if refusal.Error.ErrCode == codeClusterUnavailable {
			a.reach.noteCutOff()
			if strings.HasPrefix(subject, "STREAM.") { // a consumer also needs the meta leader
				a.reach.noteLeaderless()
			}
		}
		return nil, refusal.Error
	}
	return msg.Data, parseAnswer(subject, msg.Data, out)
}

func parseAnswer(subject string, answer []byte, out any) error {
	if out == nil {
		return nil
	}
	if err := json.Unmarshal(answer, out); err != nil {
		return fmt.Errorf("request %s: %w: %w", subject, errUnparsable, err)
	}
	return nil
}

// exchangeOnce sends one message and waits for the reply. It returns early on a disconnect, which loses the reply.
// Otherwise a server restart would cost the whole timeout.
func (a api) exchangeOnce(ctx context.Context, msg *nats.Msg) (*nats.Msg, error) {
	return a.exchangeWith(ctx, msg, a.nc.RequestMsgWithContext)
}

// exchangeWith is exchangeOnce with a function that wraps the connection's RequestMsgWithContext.
func (a api) exchangeWith(ctx context.Context, msg *nats.Msg, request natsperm.Requester) (*nats.Msg, error) {
	ctx, stop := a.whileConnected(ctx)
	defer stop()
	reply, err := natsperm.RequestWith(ctx, a.nc, msg, a.checkingImport(msg.Subject, request))
	if err != nil && context.Cause(ctx) == nats.ErrDisconnected {
		err = nats.ErrDisconnected
	}
	return reply, err
}

// whileConnected returns a context that is also cancelled on a disconnect, with the cause nats.ErrDisconnected. Call
// stop to release it.
func (a api) whileConnected(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	broken := a.nc.StatusChanged(nats.RECONNECTING, nats.CLOSED)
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
		a.nc.RemoveStatusListener(broken)
		wg.Wait()
	}
}

// streamInfo returns the answer of a leader that is in contact with its replicas, through another server if need be.
func (a api) streamInfo(ctx context.Context, stream string) (*jetstream.StreamInfo, error) {
	return a.streamInfoWith(ctx, stream, nil)
}

// streamInfoWith is streamInfo with a body for the request.
func (a api) streamInfoWith(ctx context.Context, stream string, body any) (*jetstream.StreamInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	stall := min(stallWait, a.timeout*3/4)
	defer a.onStall(stall, func() { a.tryAnotherServer(ctx, stream, stall) })()
	return resend(ctx, a, resendEvery, func(ctx context.Context) (*jetstream.StreamInfo, error) {
		return a.streamInfoOnce(ctx, stream, body)
	})
}

// streamInfoOnce makes one attempt of streamInfoWith.
func (a api) streamInfoOnce(ctx context.Context, stream string, body any) (*jetstream.StreamInfo, error) {
	var info jetstream.StreamInfo
	asked, stored := time.Now(), a.reach.stored.Load()
	_, err := a.send(ctx, "STREAM.INFO."+stream, body, &info)
	if err == nil && hasUnclearReplica(&info) && !hasUnclearReplica(a.reach.lastInfo()) {
		// A second look settles it.
		info, asked = jetstream.StreamInfo{}, time.Now()
		_, err = a.send(ctx, "STREAM.INFO."+stream, body, &info)
	}
	if err != nil {
		return nil, err
	}
	a.crowd.Answered(time.Since(asked), time.Now())
	a.reach.note(&info, bucket.Since(asked))
	if !fromLeader(&info) {
		a.reach.noteLeaderless()
		return nil, errNoQuorum
	}
	if info.State.LastSeq < stored { // the bucket was re-created or restored
		a.reach.stored.Store(0)
	}
	a.reach.noteStored(info.State.LastSeq)
	return &info, nil
}

// storedMsg is the message in a STREAM.MSG.GET response, which only the stream leader sends.
type storedMsg struct {
	Subject string    `json:"subject"`
	Seq     uint64    `json:"seq"`
	Header  []byte    `json:"hdrs"`
	Data    []byte    `json:"data"`
	Time    time.Time `json:"time"`
	// delivered replaces Header in a message from a consumer.
	delivered nats.Header
}

// size returns the bytes of the value and the headers.
func (m storedMsg) size() uint64 { return uint64(messageSize(m.header(), m.Data)) }

// header returns the message's headers, or nil if it has none that can be parsed.
func (m storedMsg) header() nats.Header {
	if len(m.Header) == 0 {
		return m.delivered
	}
	h, _ := nats.DecodeHeadersMsg(m.Header) // it returns nil with an error
	return h
}

type msgGetRequest struct {
	Seq     uint64 `json:"seq,omitempty"`
	LastFor string `json:"last_by_subj,omitempty"`
	NextFor string `json:"next_by_subj,omitempty"` // the first from Seq on
}

// message sends a STREAM.MSG.GET; found is false when there is no such message. Bucket.read says when that is safe.
func (a api) message(ctx context.Context, stream string, req msgGetRequest) (msg storedMsg, found bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	msg, err = resend(ctx, a, resendEvery, func(ctx context.Context) (storedMsg, error) {
		return a.messageOnce(ctx, stream, req)
	})
	return msg, err == nil && msg.Seq != 0, err
}

// messageOnce makes one attempt of message. Its result is zero if there is no such message.
func (a api) messageOnce(ctx context.Context, stream string, req msgGetRequest) (storedMsg, error) {
	var reply struct {
		Message storedMsg `json:"message"`
	}
	_, err := a.send(ctx, "STREAM.MSG.GET."+stream, req, &reply)
	switch {
	case apiCode(err) == codeNoMessage:
		return storedMsg{}, nil
	case err == nil && reply.Message.Seq == 0:
		err = fmt.Errorf("request STREAM.MSG.GET.%s: %w", stream, errUnparsable)
	}
	a.reach.noteStored(reply.Message.Seq)
	return reply.Message, err
}

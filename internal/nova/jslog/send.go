package jslog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/runtime/protocol"
)

// Message is a leader's write, conditional on its previous one.
type Message struct {
	// Slot is the control subject that is checked; Control is the sequence that its newest message must have.
	Slot    int
	Control uint64
	// Last is the sequence that the log's last message must have: the message is stored at Last+1, or not at all.
	Last uint64
	// Payload is the frame. Send does not keep it.
	Payload []byte
	// Renews marks a message without a frame that only confirms the leadership. It goes to a subject that nothing checks. On
	// a control subject, another node's takeover could get the sequence predicted for it, and a following frame that expects
	// this sequence would pass both checks.
	Renews bool
	// HandsBack marks a message that releases the leadership by rewriting the last control subject. Nothing may be sent
	// after it.
	HandsBack bool
	// Opens marks the first frame of an epoch. It expects Control to be the sequence of the newest frame instead of a
	// control message. Last ensures that its epoch is the latest.
	Opens bool
	// Serial marks a message of a serial epoch, which checks no control subject. Last is the leader's own acknowledged
	// message, so any takeover since then fails that check.
	Serial bool
}

// Reply is one server's reply to a message. On replicas a message can get two, and Kind speaks only for that server.
type Reply struct {
	ID   uint64
	Kind protocol.FrameReply
	Seq  uint64 // when stored
	Err  error  // when not
}

// Sender publishes a leader's messages and passes their replies to a callback, one at a time. The caller must close it.
type Sender struct {
	l      *Log
	prefix string
	node   []byte
	sub    *nats.Subscription
	closed atomic.Bool

	allowed context.Context // ends when the server denies one of the Sender's subjects
	unwatch func()
	sent    atomic.Uint64 // the highest id

	mu      sync.Mutex // held while replies are handed over
	replied uint64     // the highest id
}

// noLeader is the control message of a leader that has stopped.
var noLeader = []byte(`{"node":""}`)

// Sender returns a Sender for node. replies must not block for long.
func (l *Log) Sender(node string, replies func(Reply)) (*Sender, error) {
	body, err := json.Marshal(leaderRecord{Node: node})
	if err != nil {
		return nil, err
	}
	s := &Sender{l: l, prefix: l.nc.NewInbox() + ".", node: body}
	s.allowed, s.unwatch = natsperm.Watch(context.Background(), l.nc, l.record, l.renewal, s.prefix+"*")
	s.sub, err = l.nc.Subscribe(s.prefix+"*", func(m *nats.Msg) {
		id, err := strconv.ParseUint(strings.TrimPrefix(m.Subject, s.prefix), 10, 64)
		if err != nil || s.closed.Load() {
			return
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.replied = max(s.replied, id)
		replies(l.replyOf(id, m))
	})
	if err != nil {
		s.unwatch()
		return nil, fmt.Errorf("replies of %s: %w", l.addr, err)
	}
	if err := s.sub.SetPendingLimits(-1, -1); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	context.AfterFunc(s.allowed, func() { // a denial does not say which message it was for
		s.mu.Lock()
		defer s.mu.Unlock()
		for id := s.replied + 1; id <= s.sent.Load() && !s.closed.Load(); id++ {
			replies(Reply{ID: id, Kind: protocol.FrameUnknown, Err: translate(context.Cause(s.allowed))})
		}
	})
	return s, nil
}

// Close stops the delivery of replies.
func (s *Sender) Close() error {
	s.closed.Store(true)
	s.unwatch()
	return s.sub.Unsubscribe()
}

// Send publishes one message. Its reply, if any, has the same id, and ids must increase. An error means that the message was
// not sent and never will be, provided that the connection has nats.ReconnectBufSize(-1).
func (s *Sender) Send(id uint64, m Message) error {
	s.sent.Store(id)
	if s.allowed.Err() != nil {
		return translate(context.Cause(s.allowed))
	}
	if err := s.l.nc.PublishMsg(s.message(id, m)); err != nil {
		return fmt.Errorf("send to %s: %w", s.l.addr, err)
	}
	return nil
}

func (s *Sender) message(id uint64, m Message) *nats.Msg {
	msg := &nats.Msg{
		Subject: s.l.record, Reply: s.prefix + strconv.FormatUint(id, 10), Data: m.Payload,
		Header: nats.Header{
			hdrStream:    {s.l.name},
			hdrLast:      {strconv.FormatUint(m.Last, 10)},
			hdrSubject:   {strconv.FormatUint(m.Control, 10)},
			hdrSubjectOf: {s.l.control(m.Slot)},
		},
	}
	switch {
	case m.Opens:
		// It checks its own subject. nats-server 2.10 would skip that check if the header that names a subject came
		// first, since that one's name begins with the name of the check.
		delete(msg.Header, hdrSubjectOf)
	case m.Renews, m.HandsBack:
		msg.Subject, msg.Data = s.l.renewal, s.node
		if m.HandsBack {
			msg.Subject, msg.Data = s.l.control(m.Slot), noLeader
		}
		s.l.keepNewest(msg.Header)
	}
	if m.Serial {
		delete(msg.Header, hdrSubject)
		delete(msg.Header, hdrSubjectOf)
	}
	return msg
}

func (l *Log) replyOf(id uint64, m *nats.Msg) Reply {
	seq, err := l.sequenceOf(m)
	switch {
	case err == nil:
		return Reply{ID: id, Kind: protocol.FrameStored, Seq: seq}
	case errors.Is(err, ErrRefused), errors.Is(err, nats.ErrNoResponders):
		return Reply{ID: id, Kind: protocol.FrameRefused, Err: translate(err)}
	}
	return Reply{ID: id, Kind: protocol.FrameUnknown, Err: err}
}

// sequenceOf is parseAck, but also returns ErrRefused if the server of the only replica is full. A full leader of
// several replicas steps down instead, and the next one may have room.
func (l *Log) sequenceOf(m *nats.Msg) (uint64, error) {
	seq, err := parseAck(m)
	if err != nil && codeOf(err) == codeNoResources && !l.Replicated() {
		return 0, fmt.Errorf("%w: %w: %w", errServerFull, ErrRefused, err)
	}
	return seq, err
}

// parseAck returns the sequence of a stored message. It returns ErrRefused only if the server that replied stored
// nothing, which is status 400, as for 10071 (wrong last sequence), 10164 (the checked subject is in flight) and 10060
// (wrong stream).
func parseAck(m *nats.Msg) (uint64, error) {
	if len(m.Data) == 0 && m.Header.Get("Status") == "503" {
		return 0, nats.ErrNoResponders
	}
	ack, err := readAck(m.Data)
	if err != nil {
		return 0, err
	}
	switch {
	case ack.Error != nil && ack.Error.Code == 400:
		return 0, fmt.Errorf("%w: %w", ErrRefused, ack.Error)
	case ack.Error != nil:
		return 0, ack.Error
	case ack.Seq == 0:
		return 0, errors.New("the publish acknowledgment has no sequence")
	}
	return ack.Seq, nil
}

package jslog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nova"
)

// A log that is not on the connection's own server or cluster may be behind a leaf node's link, which closes if a
// message exceeds max_payload. STREAM.MSG.GET replies in base64, so its reply can be too large although the frame is
// not. Such a frame is read through a consumer, which delivers it as it is stored.

// largestMessage bounds the messages that nova stores, with their headers.
const largestMessage = nova.MaxFrameBytes + headerRoom

// fitsGet reports whether STREAM.MSG.GET can return a message of this size within the connection's max_payload.
func (l *Log) fitsGet(size uint64) bool { return size <= uint64(jsapi.LargestGet(l.nc.MaxPayload())) }

// location is a stream's info, with the ID of the server that the connection was on when it arrived.
type location struct {
	info *jetstream.StreamInfo
	via  string
}

func (l *Log) setLocation(info *jetstream.StreamInfo) {
	at := &location{info: info}
	if info.Cluster != nil { // a single server's reply to a create names no server
		at.via = l.nc.ConnectedServerId()
	}
	l.location.Store(at)
}

// isLocal reports whether the log is on the connection's own server or cluster. After a reconnect it asks again before
// it returns false, because a server without a configured name gets a new one at each start.
func (l *Log) isLocal(ctx context.Context) (bool, error) {
	at := l.location.Load()
	if local := jsapi.Local(l.nc, at.info); local || at.via == l.nc.ConnectedServerId() {
		return local, nil
	}
	err := l.locate(ctx)
	return jsapi.Local(l.nc, l.location.Load().info), err
}

// locate makes one attempt to refresh the log's location.
func (l *Log) locate(ctx context.Context) error {
	return l.once(ctx, func(ctx context.Context) error {
		s, err := l.js.Stream(ctx, l.name)
		if err == nil {
			l.setLocation(s.CachedInfo())
		}
		return err
	}, l.prefix+"STREAM.INFO."+l.name)
}

// remoteFrame makes one attempt to read the first frame at or after seq, or the newest one if seq is 0. It asks for
// the frame's size first, which decides how the frame can cross the link.
func (l *Log) remoteFrame(ctx context.Context, seq uint64, need detail) (Stored, error) {
	m, at, err := l.deliverOne(ctx, seq, true)
	switch {
	case err != nil:
		return Stored{}, err
	case m == nil: // a consumer's count of pending messages can lag, so it does not prove that there is no frame
		return l.msgGet(ctx, l.record, seq)
	case need == markOnly:
		return at, nil
	}
	size, err := strconv.ParseUint(m.Header.Get(nats.MsgSize), 10, 64)
	if err != nil {
		return Stored{}, fmt.Errorf("size of log sequence %d: %w", at.Seq, err)
	}
	if len(m.Header) > 1 {
		size += headerBytes(m.Header)
	}
	if limit := uint64(l.nc.MaxPayload()); size > limit {
		return Stored{}, &SetupError{
			Err:    fmt.Errorf("%w: a frame has %d bytes, and the limit is %d", nats.ErrMaxPayload, size, limit),
			Remedy: "give the NATS server that nova connects to the same max_payload as the stream's servers",
		}
	}
	var s Stored
	if l.fitsGet(size) {
		s, err = l.msgGet(ctx, l.record, at.Seq)
	} else {
		_, s, err = l.deliverOne(ctx, at.Seq, false)
	}
	if err == nil && s.Seq == 0 {
		err = fmt.Errorf("%w: log sequence %d was not found again", nats.ErrTimeout, at.Seq)
	}
	return s, err
}

// directConfig configures a direct consumer, which is the kind that mirrors use. The stream leader creates it by
// itself, so its answer is as recent as that of STREAM.MSG.GET. An ordinary consumer may be put on a follower that
// lags, or on a server that is down.
type directConfig struct {
	jetstream.ConsumerConfig
	Direct bool `json:"direct"`
}

// deliverOne has the stream leader deliver the frame that remoteFrame describes. m is nil if none is pending.
func (l *Log) deliverOne(ctx context.Context, seq uint64, headersOnly bool) (m *nats.Msg, s Stored, err error) {
	config := jetstream.ConsumerConfig{
		Name: nuid.Next(), DeliverSubject: l.nc.NewInbox() + ".0", FilterSubject: l.record, HeadersOnly: headersOnly,
		DeliverPolicy: jetstream.DeliverLastPolicy, MemoryStorage: true, Replicas: 1,
		AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: 1, // nothing is acknowledged, so only one is sent
		InactiveThreshold: requestTimeout, // a cluster can't be asked to delete a direct consumer
	}
	if seq > 0 {
		config.DeliverPolicy, config.OptStartSeq = jetstream.DeliverByStartSequencePolicy, seq
	}
	subject := l.api("CONSUMER.CREATE", config.Name) + "." + l.record
	err = l.once(ctx, func(ctx context.Context) error {
		sub, err := l.nc.SubscribeSync(config.DeliverSubject)
		if err != nil {
			return err
		}
		defer func() { _ = sub.Unsubscribe() }() // fails only with the connection
		info, err := l.createDirect(ctx, subject, config)
		if err != nil || (info.NumPending == 0 && info.NumAckPending == 0) {
			return err
		}
		m, err = sub.NextMsgWithContext(ctx)
		return err
	}, subject, config.DeliverSubject)
	if errors.Is(err, nats.ErrTimeout) { // in a cluster, nobody answers for a deleted stream
		if gone := l.locate(ctx); errors.Is(gone, ErrNotFound) {
			err = gone
		}
	}
	if m == nil {
		return nil, s, err
	}
	d, ok := new(jsapi.AckParser).Parse(m.Reply)
	if !ok {
		return nil, s, fmt.Errorf("%w: the consumer ended before it delivered a frame", nats.ErrTimeout)
	}
	return m, Stored{Seq: d.StreamSeq, Payload: m.Data, Time: time.Unix(0, d.UnixNano)}, nil
}

func (l *Log) createDirect(
	ctx context.Context, subject string, config jetstream.ConsumerConfig,
) (*jetstream.ConsumerInfo, error) {
	body, err := json.Marshal(map[string]any{"stream_name": l.name, "config": directConfig{config, true}})
	if err != nil {
		return nil, err
	}
	reply, err := natsperm.Request(ctx, l.nc, &nats.Msg{Subject: subject, Data: body})
	if err != nil {
		return nil, err
	}
	var answer struct {
		jetstream.ConsumerInfo
		Error *jetstream.APIError `json:"error"`
	}
	if err := json.Unmarshal(reply.Data, &answer); err != nil {
		return nil, fmt.Errorf("decode the reply to %s: %w", subject, err)
	}
	if answer.Error != nil {
		return nil, answer.Error
	}
	return &answer.ConsumerInfo, nil
}

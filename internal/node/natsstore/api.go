package natsstore

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/runtime/artifact/objects"
)

// requestTimeout bounds one request. A reply that a failing server has lost then costs less than a transfer's stall.
const requestTimeout = 10 * time.Second

// api sends each request once, and returns the errors of package objects. objects.Guarded retries.
type api struct {
	nc *nats.Conn
	// prefix precedes the subjects of the API, and kvPrefix those of a bucket's keys.
	prefix, kvPrefix string
}

func newAPI(js jetstream.JetStream) api {
	a := api{nc: js.Conn(), prefix: jsapi.Prefix(js)}
	if a.prefix != jetstream.DefaultAPIPrefix {
		a.kvPrefix = a.prefix
	}
	return a
}

// exchange sends m and decodes the reply into out.
func (a api) exchange(ctx context.Context, m *nats.Msg, out any) error {
	if !a.nc.IsConnected() { // a buffered write would happen at any later time
		return fmt.Errorf("%w: the connection is %v", objects.ErrUnavailable, a.nc.Status())
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	broken := a.nc.StatusChanged(nats.RECONNECTING) // which loses the reply
	defer a.nc.RemoveStatusListener(broken)
	go func() {
		select {
		case <-broken:
			cancel()
		case <-ctx.Done():
		}
	}()
	reply, err := natsperm.Request(ctx, a.nc, m)
	if errors.Is(err, nats.ErrPermissionViolation) {
		return fmt.Errorf("%w: %w", objects.ErrDenied, err)
	} else if errors.Is(err, nats.ErrNoResponders) {
		return fmt.Errorf("%w: %w", objects.ErrUnavailable, err)
	} else if err != nil { // not wrapped, since the deadline is not the caller's
		return fmt.Errorf("%w: %v", objects.ErrUnavailable, err)
	}
	var refusal struct{ Error *jetstream.APIError }
	if err := errors.Join(json.Unmarshal(reply.Data, &refusal), json.Unmarshal(reply.Data, out)); err != nil {
		return fmt.Errorf("%w: %w", objects.ErrUnavailable, err)
	}
	switch e := refusal.Error; {
	case e == nil:
		return nil
	case e.ErrorCode == jetstream.JSErrCodeMessageNotFound:
		return objects.ErrNotFound
	case e.ErrorCode == jetstream.JSErrCodeStreamNotFound:
		return noBucketError{}
	case e.ErrorCode == jetstream.JSErrCodeStreamWrongLastSequence, e.ErrorCode == codeWriteInFlight:
		return objects.ErrConflict
	case e.Code == 503:
		return fmt.Errorf("%w: %w", objects.ErrUnavailable, e)
	}
	return refusal.Error
}

// noBucketError is objects.ErrNoBucket with a hint.
type noBucketError struct{}

func (noBucketError) Error() string { return objects.ErrNoBucket.Error() }

func (noBucketError) Unwrap() error { return objects.ErrNoBucket }

func (noBucketError) Hint() string {
	return "check the server and the name; `fold bucket create BUCKET --with artifacts` creates the store BUCKET-artifacts, and `nats kv add NAME` and `nats object add NAME` any other"
}

// codeWriteInFlight is a cluster's refusal of a conditional write while another write of the subject awaits its quorum.
const codeWriteInFlight = 10164

func (a api) request(ctx context.Context, subject string, body, out any) error {
	data, err := json.Marshal(body)
	if err != nil {
		return err
	}
	return a.exchange(ctx, &nats.Msg{Subject: a.prefix + subject, Data: data}, out)
}

// publish stores a message and returns its sequence number.
func (a api) publish(ctx context.Context, m *nats.Msg) (uint64, error) {
	var ack jetstream.PubAck
	err := a.exchange(ctx, m, &ack)
	return ack.Sequence, err
}

// publishJSON replaces the message of a subject, provided that its sequence number is *expect or expect is nil.
func (a api) publishJSON(ctx context.Context, subject string, value any, expect *uint64) (uint64, error) {
	m, err := replacement(subject, value, expect)
	if err != nil {
		return 0, err
	}
	return a.publish(ctx, m)
}

// replacement returns the message that publishJSON sends.
func replacement(subject string, value any, expect *uint64) (m *nats.Msg, err error) {
	m = &nats.Msg{Subject: subject, Header: nats.Header{jetstream.MsgRollup: {jetstream.MsgRollupSubject}}}
	if m.Data, err = json.Marshal(value); err != nil {
		return nil, err
	}
	if expect != nil {
		m.Header.Set(jetstream.ExpectedLastSubjSeqHeader, strconv.FormatUint(*expect, 10))
	}
	return m, nil
}

// message is a stored message.
type message struct {
	Subject string    `json:"subject"`
	Seq     uint64    `json:"seq"`
	Header  []byte    `json:"hdrs"`
	Data    []byte    `json:"data"`
	Time    time.Time `json:"time"`
}

func (a api) message(ctx context.Context, stream string, which map[string]any) (message, error) {
	var reply struct{ Message message }
	err := a.request(ctx, "STREAM.MSG.GET."+stream, which, &reply)
	return reply.Message, err
}

func (a api) last(ctx context.Context, stream, subject string) (message, error) {
	return a.message(ctx, stream, map[string]any{"last_by_subj": subject})
}

// purge removes a subject's messages before a sequence number, or all if that is 0.
func (a api) purge(ctx context.Context, stream, subject string, before uint64) error {
	return a.request(ctx, "STREAM.PURGE."+stream, jetstream.StreamPurgeRequest{Subject: subject, Sequence: before}, &struct{}{})
}

// A reply that exceeds max_payload closes each leaf link that it crosses, although a client would receive it.
const (
	// replyOverhead bounds a reply without its message's data or its list of subjects.
	replyOverhead = 8 << 10
	// maxListed bounds a subject in a list: the store's name, and an object's name in base64.
	maxListed = 512 + (objects.MaxKey+32)*4/3
)

// checkChunk returns an error if the reply with a chunk of n bytes would close the link to the store's server.
func (a api) checkChunk(n int64) error {
	hasJetStream, _ := a.nc.ConnectedServerJetStream()
	domain := jsapi.Domain(a.prefix)
	crossesLink := !hasJetStream || (domain != "" && domain != a.nc.ConnectedDomain())
	reply, limit := int64(base64.StdEncoding.EncodedLen(int(n)))+chunkOverhead, a.nc.MaxPayload()
	if !crossesLink || reply <= limit || !a.nc.IsConnected() {
		return nil
	}
	return fmt.Errorf("a chunk takes %d bytes, and this leaf node's max_payload is %d; raise it to that of the hub",
		reply, limit)
}

// chunkOverhead bounds the subject, header and JSON around a chunk.
const chunkOverhead = 1 << 10

// subjects returns the subjects that match filter and have a message, in any order.
func (a api) subjects(ctx context.Context, stream, filter string) ([]string, error) {
	// A server lists 100,000 subjects at once, whatever their size. Past the end it returns only their number.
	_, total, err := a.listFrom(ctx, stream, filter, math.MaxInt32)
	if err != nil || total == 0 {
		return nil, err
	}
	if int64(total)*maxListed+replyOverhead > a.nc.MaxPayload() {
		return a.walk(ctx, stream, filter)
	}
	all, _, err := a.listFrom(ctx, stream, filter, 0)
	return all, err
}

// listFrom returns the matching subjects from an offset on, and the number of all.
func (a api) listFrom(ctx context.Context, stream, filter string, offset int) (_ []string, total int, err error) {
	var page struct {
		Total   int
		Cluster *jetstream.ClusterInfo
		State   jetstream.StreamState
	}
	which := map[string]any{"subjects_filter": filter, "offset": offset}
	if err := a.request(ctx, "STREAM.INFO."+stream, which, &page); err != nil {
		return nil, 0, err
	}
	if c := page.Cluster; c != nil && c.Leader == "" && len(c.Replicas) > 0 {
		return nil, 0, fmt.Errorf("%w: stream %s has no leader", objects.ErrUnavailable, stream)
	}
	return slices.Collect(maps.Keys(page.State.Subjects)), page.Total, nil
}

// walk is like subjects, but takes one request for each message.
func (a api) walk(ctx context.Context, stream, filter string) ([]string, error) {
	found := map[string]bool{}
	for seq := uint64(1); ; {
		m, err := a.message(ctx, stream, map[string]any{"seq": seq, "next_by_subj": filter})
		if errors.Is(err, objects.ErrNotFound) {
			return slices.Collect(maps.Keys(found)), nil
		} else if err != nil {
			return nil, err
		}
		found[m.Subject], seq = true, m.Seq+1
	}
}

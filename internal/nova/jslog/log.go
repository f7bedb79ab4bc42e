// Package jslog stores one nova stream in one JetStream stream. Frames go to one subject, and the leader's epoch to K
// control subjects. Each frame expects the last sequence of one control subject, in rotation, so a replaced leader can store
// nothing. Only the nova servers' credentials may publish to these subjects.
package jslog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/runtime/protocol"
)

var (
	// ErrNotFound means that the stream does not exist.
	ErrNotFound = errors.New("stream not found")
	// ErrExists means that the stream already exists.
	ErrExists = errors.New("stream exists already")
	// ErrDamaged means that the log has contents that no nova server writes, so its numbering can't be continued.
	ErrDamaged = errors.New("stream damaged")
	// ErrEmptied is the ErrDamaged of a log that has begun and has no frame. See Log.CheckEmptied.
	ErrEmptied = fmt.Errorf("%w: it has lost all its records, its next record number and its fencing token", ErrDamaged)
	// ErrNewborn means that the stream is being created, or its creation was interrupted. The next leader completes it.
	ErrNewborn = errors.New("the stream has no first frame yet")
	// ErrRefused means that a server rejected a message, as for a failed expectation. On replicas that server may be a
	// deposed stream leader, and the current one may still store the message.
	ErrRefused = errors.New("refused by the log")
)

// StreamName returns the JetStream stream name for an address. It is unique because names can't contain '='.
func StreamName(a nova.Addr) string { return streamPrefix + a.Namespace + "=" + a.Stream }

const (
	streamPrefix  = "NOVA="
	subjectPrefix = "nova."
)

func subjectOf(a nova.Addr) string { return subjectPrefix + a.Namespace + "." + a.Stream }

// Epoch is a leader's term, from its takeover to the next.
type Epoch struct {
	// Number is the sequence of the takeover's last message. It increases with each epoch.
	Number uint64
	// Control holds the last sequence of each control subject.
	Control []uint64
	// Node is the leader's node.
	Node string
	// Serial is set when the stream lacks what frames in flight rely on: a check of another subject (nats-server 2.11) or an
	// atomic takeover (2.12). The leader must then wait for each message's acknowledgment before it sends the next.
	Serial bool
}

// Log is one stream's log. It is safe for concurrent use.
type Log struct {
	*Client
	stream jetstream.Stream
	addr   nova.Addr
	name   string
	record string // subject of frames
	// renewal is the subject of messages that confirm the leadership. Only the newest is kept.
	renewal string
	k       int
	// creation distinguishes the stream from a recreated one.
	creation string
	// maxMessage is the largest payload of a frame, in bytes.
	maxMessage int
	begun      atomic.Bool // see Begun
	replicas   atomic.Int32
	ttl        atomic.Bool   // the stream accepts a TTL header
	logGets    chan struct{} // see maxLogGets
	pulse      pulse
	location   atomic.Pointer[location]
}

// headerRoom is the part of max_payload reserved for a frame's headers.
const headerRoom = 1024

func (c *Client) newLog(s jetstream.Stream, a nova.Addr) (*Log, error) {
	k, err := strconv.Atoi(s.CachedInfo().Config.Metadata[metaControls])
	if err != nil || k < 1 || k > maxControls {
		return nil, fmt.Errorf("%w: JetStream stream %s has metadata %s=%q", ErrDamaged, StreamName(a), metaControls, s.CachedInfo().Config.Metadata[metaControls])
	}
	limit := int(c.nc.MaxPayload())
	if own := int(s.CachedInfo().Config.MaxMsgSize); own > 0 {
		limit = min(limit, own)
	}
	l := &Log{Client: c, stream: s, addr: a, name: StreamName(a), record: subjectOf(a) + ".r", renewal: subjectOf(a) + ".c.renewal", k: k,
		creation: s.CachedInfo().Config.Metadata[metaCreation], maxMessage: limit - headerRoom, logGets: make(chan struct{}, maxLogGets)}
	l.begun.Store(s.CachedInfo().Config.DenyDelete)
	l.replicas.Store(int32(s.CachedInfo().Config.Replicas))
	l.ttl.Store(s.CachedInfo().Config.AllowMsgTTL)
	l.setLocation(s.CachedInfo())
	return l, nil
}

// Open opens the log of an existing stream.
func (c *Client) Open(ctx context.Context, a nova.Addr) (*Log, error) {
	s, err := c.lookUp(ctx, StreamName(a))
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", a, err)
	}
	return c.newLog(s, a)
}

// Replicated reports whether more than one server holds the log. Only then can a read be answered by a replaced leader.
func (l *Log) Replicated() bool { return l.replicas.Load() > 1 }

// Addr returns the stream's address.
func (l *Log) Addr() nova.Addr { return l.addr }

// InFlight returns how many messages a leader may have in flight, or 0 for no limit. A replicated stream rejects a message
// that checks the same subject as another in flight, so the limit is half the control subjects. It is 1 for a stream that
// was scaled up from one replica. Current refreshes it.
func (l *Log) InFlight() int {
	if !l.Replicated() {
		return 0
	}
	return max(l.k/2, 1)
}

// MaxMessage returns the largest payload that Send accepts, in bytes.
func (l *Log) MaxMessage() int { return l.maxMessage }

func (l *Log) control(i int) string { return subjectOf(l.addr) + ".c." + strconv.Itoa(i) }

// leaderRecord is the body of a control message.
type leaderRecord struct {
	Node string `json:"node"`
}

const (
	hdrStream     = "Nats-Expected-Stream"
	hdrLast       = "Nats-Expected-Last-Sequence"
	hdrSubject    = "Nats-Expected-Last-Subject-Sequence"
	hdrSubjectOf  = "Nats-Expected-Last-Subject-Sequence-Subject"
	hdrTTL        = "Nats-TTL"
	hdrRollup     = "Nats-Rollup"
	hdrBatch      = "Nats-Batch-Id"
	hdrBatchSeq   = "Nats-Batch-Sequence"
	hdrCommit     = "Nats-Batch-Commit"
	never         = "never"
	rollupSubject = "sub"
)

// TakeOver makes node the leader by writing all control subjects, atomically unless the epoch is Serial. The previous leader
// can store nothing afterwards. The write is unconditional, because a busy leader could starve a conditional one.
func (l *Log) TakeOver(ctx context.Context, node string) (Epoch, error) {
	config, err := l.config(ctx)
	if err != nil {
		return Epoch{}, fmt.Errorf("take %s over: %w", l.addr, err)
	}
	batch := l.k > 1 && config.AllowAtomicPublish
	var last uint64
	err = l.retry(ctx, func() error {
		messages, err := l.takeover(node, batch)
		if err == nil {
			last, err = l.publish(ctx, messages...)
		}
		return err
	})
	if errors.Is(err, nats.ErrTimeout) || errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("%w; if the disk of a nats-server was full, make room and restart it", err)
	}
	if err != nil {
		return Epoch{}, fmt.Errorf("take %s over: %w", l.addr, err)
	}
	e := l.epoch(node, last)
	// Servers drop the settings that they don't know, and TTLs came in the same release as the check of another subject.
	e.Serial = !protocol.MayPipeline(protocol.LogAbilities{ChecksEpoch: config.AllowMsgTTL, AtomicTakeover: l.k == 1 || batch})
	return e, nil
}

// publish sends messages once, and returns the sequence of the last.
func (l *Log) publish(ctx context.Context, messages ...*nats.Msg) (seq uint64, err error) {
	subjects := make([]string, len(messages))
	for i, m := range messages {
		subjects[i] = m.Subject
	}
	err = l.once(ctx, func(ctx context.Context) error {
		for _, m := range messages[:len(messages)-1] {
			if err := l.nc.PublishMsg(m); err != nil {
				return err
			}
		}
		reply, err := l.nc.RequestMsgWithContext(ctx, messages[len(messages)-1])
		if err == nil {
			seq, err = l.sequenceOf(reply)
		}
		return err
	}, subjects...)
	return seq, err
}

// Current returns ErrNotFound if the stream was deleted or recreated since it was opened.
func (l *Log) Current(ctx context.Context) error {
	_, err := l.config(ctx)
	return err
}

// config returns the stream's current configuration, or the error of Current.
func (l *Log) config(ctx context.Context) (jetstream.StreamConfig, error) {
	info, err := l.info(ctx)
	if err != nil {
		return jetstream.StreamConfig{}, err
	}
	return info.Config, nil
}

// info returns the stream's current info, or the error of Current.
func (l *Log) info(ctx context.Context) (*jetstream.StreamInfo, error) {
	now, err := l.lookUp(ctx, l.name)
	if err != nil {
		return nil, err
	}
	config := now.CachedInfo().Config
	if config.Metadata[metaCreation] != l.creation {
		return nil, fmt.Errorf("%w: it was deleted and recreated", ErrNotFound)
	}
	l.replicas.Store(int32(config.Replicas))
	l.ttl.Store(config.AllowMsgTTL)
	l.setLocation(now.CachedInfo())
	return now.CachedInfo(), nil
}

// epoch returns the epoch of a takeover that ended at sequence last.
func (l *Log) epoch(node string, last uint64) Epoch {
	e := Epoch{Number: last, Node: node, Control: make([]uint64, l.k)}
	for i := range e.Control {
		e.Control[i] = last - uint64(l.k-1-i)
	}
	return e
}

// takeover returns one message per control subject. The last message of a batch commits it.
func (l *Log) takeover(node string, batch bool) ([]*nats.Msg, error) {
	body, err := json.Marshal(leaderRecord{Node: node})
	if err != nil {
		return nil, err
	}
	id := nuid.Next()
	messages := make([]*nats.Msg, l.k)
	for i := range messages {
		messages[i] = l.controlMessage(i, body)
		if batch {
			messages[i].Header[hdrBatch] = []string{id}
			messages[i].Header[hdrBatchSeq] = []string{strconv.Itoa(i + 1)}
		}
	}
	if batch {
		messages[l.k-1].Header[hdrCommit] = []string{"1"}
	}
	return messages, nil
}

func (l *Log) controlMessage(i int, body []byte) *nats.Msg {
	m := &nats.Msg{Subject: l.control(i), Data: body, Header: nats.Header{hdrStream: {l.name}}}
	l.keepNewest(m.Header)
	return m
}

// keepNewest makes a message replace the others of its subject and, where the stream allows it, never expire.
func (l *Log) keepNewest(h nats.Header) {
	h[hdrRollup] = []string{rollupSubject}
	if l.ttl.Load() {
		h[hdrTTL] = []string{never}
	}
}

// Leader returns the latest epoch, without Control. Node is "" if the leader released the stream or there never was one. The
// result may be stale: a partitioned server responds for seconds after it was replaced.
func (l *Log) Leader(ctx context.Context) (Epoch, error) {
	m, err := l.last(ctx, l.control(l.k-1))
	if err != nil {
		return Epoch{}, fmt.Errorf("leader of %s: %w", l.addr, err)
	}
	if m.Seq == 0 {
		return Epoch{}, nil
	}
	var r leaderRecord
	if err := json.Unmarshal(m.Payload, &r); err != nil {
		return Epoch{}, fmt.Errorf("leader of %s: %w: %w", l.addr, ErrDamaged, err)
	}
	return Epoch{Number: m.Seq, Node: r.Node}, nil
}

// last returns the newest message of a control subject.
func (l *Log) last(ctx context.Context, subject string) (Stored, error) {
	return l.get(ctx, func() (Stored, error) { return l.msgGet(ctx, subject, 0) })
}

// Stored is an encoded frame read from the log.
type Stored struct {
	Seq     uint64 // of the log
	Payload []byte
	Time    time.Time
}

// Mark identifies a frame. Its sequence alone does not: a log that has lost its tail gives sequences out again.
type Mark struct {
	Seq      uint64
	UnixNano int64
}

// Mark returns the frame's mark.
func (s Stored) Mark() Mark { return Mark{s.Seq, s.Time.UnixNano()} }

// Last returns the newest frame. Its Seq is 0 if there is none.
func (l *Log) Last(ctx context.Context) (Stored, error) {
	m, err := l.frame(ctx, 0, wholeFrame)
	if err != nil {
		return m, fmt.Errorf("last frame of %s: %w", l.addr, err)
	}
	return m, nil
}

// From returns the first frame at or after a log sequence. Its Seq is 0 if there is none.
func (l *Log) From(ctx context.Context, seq uint64) (Stored, error) {
	m, err := l.frame(ctx, max(seq, 1), wholeFrame)
	if err != nil {
		return m, fmt.Errorf("frame of %s at log sequence %d: %w", l.addr, seq, err)
	}
	return m, nil
}
